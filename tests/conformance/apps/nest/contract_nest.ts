// Controllers as people write them in NestJS. tests/conformance/contract.py describes the routes.
import 'reflect-metadata';
import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import { Body, Controller, Header, HttpCode, Module, NotFoundException, Post, Redirect, Req, Res, UploadedFile, UseInterceptors } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { FileInterceptor } from '@nestjs/platform-express';
import type { Request, Response } from 'express';
import pg from 'pg';
import { idempotency, typeOrmOptions } from 'pg-idempotency';
import { Column, DataSource, Entity, PrimaryColumn, PrimaryGeneratedColumn } from 'typeorm';

@Entity('effects')
class Effect {
  @PrimaryColumn('text') name: string;
}

@Entity('customers')
class Customer {
  @PrimaryGeneratedColumn() id: number;
  @Column('text') name: string;
}

const { pool, interceptor } = idempotency(new pg.Pool({ max: 10 }), { principal: () => 9 });
const worker = new pg.Pool({ max: 1 });
const database = new DataSource({ type: 'postgres', entities: [Effect, Customer], ...typeOrmOptions(pool) });
const insert = (name: string) => database.getRepository(Effect).insert({ name });

@Controller()
@UseInterceptors(interceptor)
class Contract {
  @Post('json')
  async json(@Body() { name }: Effect) {
    await insert(name);
    return { name };
  }

  @Post('text')
  @HttpCode(200)
  @Header('Content-Type', 'text/plain')
  async text(@Body() { name }: Effect) {
    await insert(name);
    return 'OK';
  }

  @Post('html')
  @HttpCode(200)
  async html(@Body() { name }: Effect) {
    await insert(name);
    return '<h1>Thanks, Zoë</h1>';
  }

  @Post('redirect')
  @Redirect('/thanks', 303)
  async redirect(@Body() { name }: Effect) { await insert(name); }

  @Post('empty')
  @HttpCode(200)
  async empty(@Body() { name }: Effect) { await insert(name); }

  @Post('file')
  async file(@Body() { name }: Effect, @Res() response: Response) {
    await insert(name);
    response.status(200).attachment('effects.csv').send(`name\r\n${name}\r\n`);
  }

  @Post('media')
  @Header('Content-Type', 'application/vnd.api+json')
  async media(@Body() { name }: Effect) {
    await insert(name);
    return { data: { type: 'effects', id: '7' } };
  }

  @Post('location')
  @Header('Location', '/effects/7')
  async location(@Body() { name }: Effect) { await insert(name); }

  @Post('digest')
  async digest(@Body() { name }: Effect, @Res() response: Response) {
    await insert(name);
    const body = '{ "b":1.0, "a" : [ ] }';
    response.status(200).set('Content-Digest', `sha-256=:${createHash('sha256').update(body).digest('base64')}:`).type('json').send(body);
  }

  @Post('found')
  async found(@Body() { name }: Customer) {
    const customers = database.getRepository(Customer);
    try {
      return { id: (await customers.insert({ name })).identifiers[0].id };
    } catch (error: any) {
      if (error.code !== '23505') throw error;
      return { id: (await customers.findOneByOrFail({ name })).id };
    }
  }

  @Post('optional')
  async optional(@Body() { name }: Effect) {
    await insert(name);
    await database.query('NO STATEMENT').catch(() => {});
    await database.query('SELECT 1 / 0').catch(() => {});
    return {};
  }

  @Post('missing')
  async missing(@Body() { name }: Effect) {
    await insert(name);
    throw new NotFoundException();
  }

  @Post('own')
  async own(@Body() effect: Effect) {
    await database.transaction(async (manager) => {
      await manager.insert(Effect, effect);
      throw new Error('undo');
    }).catch(() => {});
    await database.transaction((manager) => manager.insert(Effect, effect));
    return {};
  }

  @Post('parallel')
  async parallel(@Body() effect: Effect) {
    await Promise.all([1, 2, 3].map(() => database.transaction((manager) => manager.insert(Effect, effect))));
    return {};
  }

  @Post('changed')
  async changed(@Req() { body, idempotency: { attempt } }: Request) {
    body.name += '!';
    await insert(body.name);
    if (attempt === 1) await database.query("DO $$ BEGIN RAISE EXCEPTION 'conflict' USING ERRCODE = '40001'; END $$");
    return {};
  }

  @Post('form')
  async form(@Body() { name }: Effect, @Res() response: Response) {
    if (!name) return response.status(200).send('<form method="post">The name is missing. <input name="name"></form>');
    await insert(name);
    return response.redirect(303, '/thanks');
  }

  @Post('job')
  async job(@Body() { name }: Effect, @Req() request: Request) {
    await insert(name);
    request.idempotency.onCommit(async () => {
      const { rows: [{ count }] } = await worker.query('SELECT count(*) FROM effects WHERE name = $1', [name]);
      await worker.query('INSERT INTO effects VALUES ($1)', [`${name} ${count}`]);
    });
    return {};
  }

  @Post('stream')
  async stream(@Body() { name }: Effect, @Res() response: Response) {
    await insert(name);
    Readable.from(Array.from({ length: 100 }, (_, n) => `${n}\n`)).pipe(response.status(200).type('text'));
  }

  @Post('idle')
  @HttpCode(200)
  idle() { return {}; }
}

// The parser of the upload runs first, as the fingerprint covers the file.
@Controller()
@UseInterceptors(FileInterceptor('file'), interceptor)
class Uploads {
  @Post('upload')
  async upload(@UploadedFile() { buffer, size }: { buffer: Buffer, size: number }) {
    await insert(buffer.toString());
    return { size };
  }
}

@Module({ controllers: [Contract, Uploads] })
class Service {}

await database.initialize();
const app = await NestFactory.create(Service, { logger: ['error'] });
await app.listen(0, '127.0.0.1');
console.log(`listening on ${await app.getUrl()}`);
