// The conformance service on NestJS. ../run.sh compiles and starts it.
import 'reflect-metadata';
import { Controller, HttpException, Module, Post, Req, Res, UseInterceptors } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { AnyFilesInterceptor } from '@nestjs/platform-express';
import { raw, type Request, type Response } from 'express';
import { routesWith } from '../common/protocol_handler.mjs';
import { beforePackage, handlerOf } from '../express/scripted.mjs';
import { Native } from './native_nest.js';

function controllerOf(route) {
  const handler = handlerOf(route, {
    refusal: (status: number) => new HttpException('refused', status),
  });
  const parsers = route.path.startsWith('/any/') ? [] : [AnyFilesInterceptor()];

  @Controller(route.name)
  @UseInterceptors(...parsers, route.interceptor)
  class Scripted {
    @Post()
    respond(@Req() request: Request, @Res() response: Response) {
      return handler(request, response);
    }
  }
  return Scripted;
}

const routes = routesWith((request: Request) => request.get('User'));

@Module({ controllers: [Native, ...routes.map(controllerOf)] })
class Service {}

const app = await NestFactory.create(Service, { logger: false, abortOnError: false });
app.use('/any', raw({ type: '*/*' }));
app.use(beforePackage);
await app.listen(0, '127.0.0.1');
console.log(`listening on ${await app.getUrl()}`);
