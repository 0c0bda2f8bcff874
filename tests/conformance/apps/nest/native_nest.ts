// The native handlers of the service on NestJS, with TypeORM.
import { All, Catch, Controller, Header, HttpCode, NotFoundException, Post } from '@nestjs/common';
import { Redirect, Req, Res, UseFilters, UseInterceptors } from '@nestjs/common';
import type { ArgumentsHost, ExceptionFilter } from '@nestjs/common';
import { FileInterceptor } from '@nestjs/platform-express';
import type { Request, Response } from 'express';
import pg from 'pg';
import { idempotency, typeOrmOptions } from 'pg-idempotency';
import { DataSource, EntityManager, EntitySchema } from 'typeorm';
import { Declined, PAGE, RULES, Refused, csvFile, lines, work } from '../common/native_handler.mjs';

const { pool, interceptor } = idempotency(new pg.Pool(), {
  principal: (request: Request) => request.get('User'),
  atomic: true,
  routes: RULES,
});
const entities = ['effects', 'customers'].map(
  (name) => new EntitySchema({ name, columns: { name: { type: 'text', primary: true } } }),
);
const database = await new DataSource({
  type: 'postgres',
  schema: 'conformance',
  entities,
  ...typeOrmOptions(pool),
}).initialize();

const ormOf = (manager: EntityManager) => ({
  insert: (table: string, name: string) => manager.insert(table, { name }),
  query: (statement: string) => manager.query(statement),
  transaction: (inner) => manager.transaction((transaction) => inner(ormOf(transaction))),
});

const workFor = (request: Request & { file?: { buffer: Buffer } }) =>
  work(ormOf(database.manager), request.params.kind, {
    own: request.idempotency,
    statement: request.get('Statement'),
    json: () => request.body,
    file: () => request.file?.buffer,
  });

@Catch(Refused, Declined)
class Refusals implements ExceptionFilter {
  catch(error: unknown, host: ArgumentsHost) {
    host.switchToHttp().getResponse().status(409).json({ code: 'refused' });
  }
}

// The parser of uploads runs first, because the fingerprint covers the file.
@Controller(['native', 'native/own'])
@UseInterceptors(FileInterceptor('file'), interceptor)
@UseFilters(Refusals)
export class Native {
  @Post('text')
  @HttpCode(200)
  @Header('Content-Type', 'text/plain')
  async text(@Req() request: Request) {
    await workFor(request);
    return 'OK';
  }

  @Post('html')
  @HttpCode(200)
  async html(@Req() request: Request) {
    await workFor(request);
    return PAGE;
  }

  @Post('redirect')
  @Redirect('/thanks', 303)
  async redirect(@Req() request: Request) {
    await workFor(request);
  }

  @Post('empty')
  async empty(@Req() request: Request, @Res({ passthrough: true }) response: Response) {
    await workFor(request);
    response.status(200);
  }

  @Post('file')
  async file(@Req() request: Request, @Res() response: Response) {
    await workFor(request);
    response.status(200).download(csvFile());
  }

  @Post('stream')
  async stream(@Req() request: Request, @Res() response: Response) {
    await workFor(request);
    lines().pipe(response.status(200).type('text'));
  }

  @Post('known')
  async known(@Req() request: Request, @Res() response: Response) {
    response.status(200).type('text').send('known');
    if (!response.headersSent) await workFor(request);
  }

  @All(':kind')
  @HttpCode(201)
  async json(@Req() request: Request) {
    await workFor(request);
    if (request.params.kind === 'missing') throw new NotFoundException();
    return { name: 'order' };
  }
}
