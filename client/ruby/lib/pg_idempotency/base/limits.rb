# The reasons why the gem stops a handler.
#
# In one transaction, the following could leave other rows than they would without a key. So the
# request fails and commits nothing, even if the handler rescues the error. Change the handler, or
# keep own commits, if it:
#
# - Sends BEGIN, COMMIT or ROLLBACK as SQL. <!-- refusal: rails-commit-as-sql -->
# - Runs PREPARE TRANSACTION, VACUUM, or a procedure that commits.
# - Raises the isolation level. <!-- refusal: rails-stricter-isolation -->
# - Responds with a 3xx other than 301, 302 or 303 after a write or a hook.
#   <!-- refusal: rails-redirect-after-write -->
# - Reconnects, or succeeds while a transaction is open.
# - Goes on after an error in a pipeline or a large object.
# - Violates a deferred constraint in a pipeline, or in a send_query whose result it does not read.
#   <!-- refusal: rails-deferred-constraint -->
#
# A handler in steps must not write, add a hook or change its session before its first step, use a
# step's name twice, or begin a step inside of a transaction, a step or another thread.
require 'pg_idempotency/base/errors'

class PgIdempotency
  module Limits
    TEXTS = {
      control: 'controls a transaction with SQL, but a keyed request is one transaction. ' \
               'Use ActiveRecord::Base.transaction.',
      ended: 'ended the transaction or the connection of its request, so nothing was committed. ' \
             'Leave both open.',
      left_open: 'left a transaction open, so nothing was committed. ' \
                 'Use ActiveRecord::Base.transaction with a block.',
      failed: 'went on after an error that ended its transaction, so nothing was committed. ' \
              'Put the call that can fail into a transaction block, and rescue outside it.',
      isolation: 'asks for a stricter isolation level than its request has. ' \
                 'Set default_transaction_isolation for the connection.',
      no_transaction: 'ran a statement that cannot run inside of a transaction. ' \
                      'Run it in after_commit.',
      late_violation: 'broke a deferred constraint in a statement whose result the gem did not ' \
                      'see. Read the result with get_last_result, or use a transaction block.',
      work_before_steps: 'wrote, added a hook or changed its session before its first step. ' \
                         'Move that into a step.',
      step_in_transaction: 'began a step inside of a transaction or another step. ' \
                           'Put the transaction into the step.',
      step_in_thread: 'began a step in another thread. Run one step after the other.',
      step_twice: 'used the name of a step twice. In a loop, add the id of the item to the name.'
    }.freeze
    # The limits that a handler with own commits does not have.
    OF_ONE_TRANSACTION = %i[control ended failed isolation no_transaction late_violation].freeze
    OWN_COMMITS = 'Or give the route the rule atomic: false.'.freeze

    def self.error(limit, log)
      remedy = OWN_COMMITS if OF_ONE_TRANSACTION.include?(limit)
      Refused.new([log.route, TEXTS.fetch(limit), *remedy].join(' '))
    end
  end
end
