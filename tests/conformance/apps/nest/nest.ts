// The orders service on NestJS and TypeORM.
import 'reflect-metadata';
import {
  ArgumentsHost, Body, CanActivate, Catch, Controller, Delete, ExecutionContext, ExceptionFilter, Get, Headers, HttpCode, Module, Param, Post, Put, Req, Res, UseGuards,
  UseInterceptors,
} from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import type { NestExpressApplication } from '@nestjs/platform-express';
import type { Request, Response } from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { Column, CreateDateColumn, DataSource, Entity, PrimaryColumn, PrimaryGeneratedColumn, VersionColumn } from 'typeorm';
import * as rules from '../common/orders.mjs';

@Entity('principals')
class Principal {
  @PrimaryColumn('uuid') id: string;
}

@Entity('orders')
class Order {
  @PrimaryGeneratedColumn('uuid') id: string;
  @VersionColumn() version: number;
  @Column('text') sku: string;
  @Column('integer') quantity: number;
  @Column('uuid', { name: 'principal_id', select: false }) principalId: string;
  @CreateDateColumn({ name: 'created_at', select: false }) createdAt: Date;
}

@Entity('tokens')
class Token {
  @PrimaryGeneratedColumn('uuid') id: string;
  @Column('uuid', { name: 'principal_id' }) principalId: string;
  @Column('bytea', { name: 'secret_sha256' }) secretSha256: Buffer;
}

@Entity('notes')
class Note {
  @PrimaryGeneratedColumn('uuid') id: string;
  @Column('uuid', { name: 'principal_id' }) principalId: string;
  @Column('text') text: string;
}

type Authenticated = Request & { user: Principal };

const { pool, interceptor } = idempotency(new pg.Pool({ max: 32 }), { principal: (request: Authenticated) => request.user.id });
const database = new DataSource({ type: 'postgres', entities: [Principal, Order, Token, Note], driver: { Pool: function () { return pool; } } });
const orders = database.getRepository(Order);

class Authentication implements CanActivate {
  async canActivate(context: ExecutionContext) {
    const request = context.switchToHttp().getRequest();
    request.user = await database.getRepository(Principal).findOneBy({ id: rules.tokenOf(request.headers) });
    if (!request.user) throw rules.unauthorized();
    return true;
  }
}

@Catch()
class Problems implements ExceptionFilter {
  catch(error: Error, host: ArgumentsHost) {
    const request = host.switchToHttp().getRequest();
    const response = host.switchToHttp().getResponse();
    const document = rules.documentOf(error, request.headers['correlation-id']);
    response.status(document.status).setHeader('Content-Type', 'application/problem+json').end(JSON.stringify(document));
  }
}

const view = ({ id, version, sku, quantity }: Order) => ({ id, version, sku, quantity });

@Controller('api/v1/orders')
@UseGuards(Authentication)
@UseInterceptors(interceptor)
class Orders {
  @Get()
  async list(@Req() { user }: Authenticated) {
    return { orders: await orders.find({ where: { principalId: user.id }, order: { createdAt: 'ASC', id: 'ASC' } }) };
  }

  @Post()
  async create(@Req() request: Authenticated, @Body() body: unknown, @Res({ passthrough: true }) response: Response) {
    const redirect = rules.demoRedirect(request);
    if (redirect) {
      response.status(redirect);
      return undefined;
    }
    const made = await orders.save({ ...rules.orderOf(body), principalId: request.user.id });
    const status = await rules.demoBehaviour(request, (statement: string) => database.query(statement));
    if (status) response.status(status);
    return status ? undefined : view(made as Order);
  }

  @Put(':id')
  async replace(@Req() { user }: Authenticated, @Param() parameters: { id: string }, @Body() body: unknown, @Headers('if-match') ifMatch: string) {
    rules.requireVersion(ifMatch);
    const changes = rules.orderOf(body);
    return database.transaction(async (manager) => {
      const where = { id: rules.idOf(parameters), principalId: user.id };
      const found = await manager.findOne(Order, { where, lock: { mode: 'pessimistic_write' } });
      if (!found) throw rules.notFound();
      rules.checkVersion(ifMatch, found.version);
      return view(await manager.save(Order, { ...found, ...changes }));
    });
  }

  @Delete(':id')
  @HttpCode(204)
  async delete(@Req() { user }: Authenticated, @Param() parameters: { id: string }) {
    const { affected } = await orders.delete({ id: rules.idOf(parameters), principalId: user.id });
    if (!affected) throw rules.notFound();
  }
}

@Controller('api/v1/tokens')
@UseGuards(Authentication)
class Tokens {
  @Get()
  list(@Res({ passthrough: true }) response: Response) {
    response.set('Allow', 'POST');
    rules.notAllowed();
  }

  @Post()
  @UseInterceptors(interceptor)
  async create(@Req() request: Authenticated) {
    const { secret, secretSha256 } = rules.newSecret();
    const { id } = await database.getRepository(Token).save({ principalId: request.user.id, secretSha256 });
    request.idempotency.oneTimeSecret();
    return { id, secret };
  }
}

@Controller('api/v1/notes')
@UseGuards(Authentication)
class Notes { // without the interceptor, the key has no effect
  @Post()
  async create(@Req() { user }: Authenticated, @Body() body: unknown) {
    const { id, text } = await database.getRepository(Note).save({ ...rules.noteOf(body), principalId: user.id });
    return { id, text };
  }
}

@Controller('health')
class Health {
  @Get()
  show() { return { status: 'ok' }; }
}

@Module({ controllers: [Orders, Tokens, Notes, Health] })
class Service {}

await database.initialize();
const app = await NestFactory.create<NestExpressApplication>(Service, { logger: ['error'] });
app.use((request: Request, response: Response, next: () => void) => {
  response.set('Correlation-Id', rules.correlationIdOf(request.headers));
  next();
});
app.useBodyParser('json', { limit: '1mb' });
app.useGlobalFilters(new Problems());
await app.listen(0, '127.0.0.1');
console.log(`listening on ${await app.getUrl()}`);
