// The types of requests and responses inside of the package. They list only the members that the
// package uses.
import type { ServerResponse } from 'node:http';
import type { ServerHttp2Stream } from 'node:http2';

export type Headers = Record<string, string | string[]>;

/** A response as a value. It comes from a handler, from PostgreSQL, or from this package. */
export interface Response {
  status: number;
  /** The headers of a handler have names in lower case. */
  headers: Headers;
  body?: Buffer | string;
  /** It is a stream that the client has got already. Only with own commits. */
  isSent?: boolean;
  /** Its body has broken off, is too long to be stored, or does not exist yet. */
  isIncomplete?: boolean;
  /** It takes the place of the handler's, with none of its headers. */
  isOurs?: boolean;
  /** The error handler of the application has made it. */
  followsException?: boolean;
  /** Whether headersSent was read as false after a part of the body had been written. */
  hasDeniedHead?: boolean;
}

/** Tells when the client has gone. */
export interface Socket {
  readonly destroyed: boolean;
  once(event: 'close', listener: () => void): unknown;
  off(event: 'close', listener: () => void): unknown;
}

/**
 * The request of Node. Express adds its members to it, and Fastify keeps it in the member "raw".
 */
export type NodeRequest = { socket: Socket; readableEnded?: boolean } & (
  { httpVersionMajor?: 1; stream?: undefined } | { httpVersionMajor: 2; stream: ServerHttp2Stream }
);

/** A request of Express or Fastify. likeExpress() makes one of a Request of the web platform. */
export type Request = NodeRequest & {
  method: string;
  /** The path and the query. */
  originalUrl: string;
  /** With names in lower case. */
  headers: Record<string, string | undefined>;
  /** As a parser has left it. */
  body?: unknown;
  /** As it was sent, if somebody has kept it. */
  rawBody?: unknown;
  idempotency?: import('../index.js').Idempotency;

  // Express and multer
  baseUrl?: string;
  params?: object;
  route?: { path?: unknown };
  file?: unknown;
  files?: object;

  // Fastify and Koa
  raw?: NodeRequest;

  // keyed()
  isWeb?: boolean;
  /**
   * Only on a stand-in for a request: the original arguments for option functions such as
   * principal(). They are the Request and the handler's first argument, or Koa's context alone.
   */
  idempotencyOriginal?: [globalThis.Request, unknown];
};

export type ExpressRequest = Request & { url: string };

export type FastifyRequest = Request & { routeOptions: { method: string; url: string } };

/** The response of Node. The package replaces these methods, and passes their arguments on. */
export type NodeResponse = Omit<ServerResponse, 'emit' | 'end' | 'write' | 'writeHead'> & {
  emit(event: string, ...args: unknown[]): boolean;
  end(...args: unknown[]): unknown;
  write(chunk: Buffer | string, ...rest: unknown[]): boolean;
  writeHead(status: number, ...rest: unknown[]): NodeResponse;
};

export interface FastifyReply {
  request: Request & { signal?: AbortSignal };
  raw: NodeResponse;
  statusCode: number;
  sent: boolean;
  log: { error(error: unknown): void };
  code(status: number): this;
  header(name: string, value: string): this;
  headers(headers: Record<string, unknown>): this;
  getHeaders(): Record<string, unknown>;
  hasHeader(name: string): boolean;
  removeHeader(name: string): this;
  send(payload?: unknown): this;
}

/** Starts a handler. It resolves with nothing if the handler leaves the request to others. */
export type Start = (
  resolve: (response?: Response) => void,
  reject: (error: unknown) => void,
) => void;

/** Holds back the response of a handler. */
export interface Held {
  /** The cookies of earlier middleware, if the handler's response has them too. */
  readonly outerCookies?: string[];
  /** Resolves with the response that follows. */
  next(start: Start): Promise<Response | undefined>;
  /** Forgets the last response. */
  reset(): void;
}
