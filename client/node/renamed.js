'use strict';
// Exports the names of earlier versions that have since been renamed or moved to other files. The
// member "exports" of package.json maps the old import paths to this file, which no other file of
// the package requires.
const { KeyedTransaction } = require('./exchange/keyed_transaction.js');
const { PATIENCE_WITH_KEY, hideHangUp } = require('./internal/hang_up.js');
const {
  addedHeaders,
  applyHead,
  isETagOfExpress,
  setHeaders,
  withEarlierCookies,
} = require('./internal/headers.js');
const {
  BODY_MAX,
  HeldResponse,
  STREAMED,
  STREAM_PATIENCE,
  afterEnd,
  mute,
} = require('./http/held.js');
const {
  canBeTimeout,
  isInTimer,
  isTimeoutError,
  isTimeoutResponse,
  isTimeoutResult,
} = require('./internal/timeouts.js');
const { Guard, statementsOf } = require('./transaction/guard.js');
const { ALWAYS_NOTED, LocalState } = require('./transaction/local_state.js');
const { HOLD_LOCKS } = require('./transaction/savepoints.js');
const { Scheduler } = require('./transaction/scheduler.js');
const { GUARDED_WRITES_MAX, StatementSavepoint } = require('./transaction/session.js');
const { changesIn, locksAfter, releasesLock, takesLock } = require('./postgres/sql_text.js');

module.exports = {
  // attempts.js
  Attempts: KeyedTransaction,
  // guard.js
  GUARDED_WRITES_MAX,
  Guard: StatementSavepoint,
  // held.js
  BODY_MAX,
  HeldResponse,
  PATIENCE_WITH_KEY,
  STREAMED,
  STREAM_PATIENCE,
  addedHeaders,
  afterEnd,
  applyHead,
  canBeTimeout,
  hideHangUp,
  isETagOfExpress,
  isInTimer,
  isTimeoutError,
  isTimeoutResponse,
  isTimeoutResult,
  mute,
  setHeaders,
  withEarlierCookies,
  // locks.js
  HOLD_LOCKS,
  locksAfter,
  releasesLock,
  takesLock,
  // settings.js
  ALWAYS_NOTED,
  LocalSettings: LocalState,
  changesIn,
  // statements.js
  Statements: Guard,
  statementsOf,
  // turns.js
  Turns: Scheduler,
};
