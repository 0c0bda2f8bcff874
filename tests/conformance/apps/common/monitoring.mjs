// Starts the monitoring library that MONITORING names, before a service loads. Nothing leaves the
// process. ../run.sh installs the library.
import { createRequire } from 'node:module';

const require = createRequire(import.meta.url);
const { MONITORING } = process.env;
const PROBE = 'SELECT 1 AS monitored';

/**
 * Each starts a library that reports to this function. It returns a function that traces some work.
 */
const LIBRARIES = {
  async sentry(report) {
    const Sentry = await import('@sentry/node');
    const send = async (envelope) => {
      report(JSON.stringify(envelope));
      return {};
    };
    Sentry.init({
      dsn: 'http://key@127.0.0.1/1',
      tracesSampleRate: 1,
      transport: () => ({ send, flush: async () => true }),
    });
    return (work) => Sentry.startSpan({ name: 'probe' }, work).then(() => Sentry.flush());
  },
  opentelemetry: (report) => startOpenTelemetry(report, {}),
  sqlcommenter: (report) => startOpenTelemetry(report, { addSqlCommenterCommentToQueries: true }),
};

function startOpenTelemetry(report, optionsOfPg) {
  const { getNodeAutoInstrumentations } = require('@opentelemetry/auto-instrumentations-node');
  const { NodeSDK } = require('@opentelemetry/sdk-node');
  const done = async () => {};
  const onEnd = ({ attributes }) => report(JSON.stringify(attributes));
  // The defaults would send metrics and logs to a collector.
  Object.assign(process.env, { OTEL_METRICS_EXPORTER: 'none', OTEL_LOGS_EXPORTER: 'none' });
  new NodeSDK({
    autoDetectResources: false,
    spanProcessors: [{ onStart() {}, onEnd, forceFlush: done, shutdown: done }],
    instrumentations: getNodeAutoInstrumentations({
      '@opentelemetry/instrumentation-pg': optionsOfPg,
    }),
  }).start();
  // It instruments only what require() loads, and the services import these later.
  require('node:http');
  require('express');
  return (work) => work();
}

let hasSeenProbe = false;
const trace = await LIBRARIES[MONITORING]((text) => (hasSeenProbe ||= /AS monitored/i.test(text)));

// A library that has not wrapped the driver would pass every test.
const pool = new (require('pg').Pool)();
await trace(() => pool.query(PROBE));
await pool.end();
if (!hasSeenProbe) throw new Error(`${MONITORING} does not see the queries of pg`);
