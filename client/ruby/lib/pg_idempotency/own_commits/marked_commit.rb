# Commits a transaction of the handler, and marks the key if that transaction has written.
require 'pg_idempotency/store/driver'

class PgIdempotency
  class OwnCommits
    class MarkedCommit
      # A deferred trigger can write, or wait for a lock. The mark has to come after both.
      CHECK = 'SET CONSTRAINTS ALL IMMEDIATE'.freeze
      SAVEPOINT = 'SAVEPOINT idempotency_mark'.freeze
      # Asks whether the transaction has written. With Citus, a write on a worker gives the
      # transaction no id. Such a write leaves a lock, except in a function with force_delegation.
      # query_to_xml lets the query name a table that only Citus has.
      HAS_WRITTEN = <<~SQL.freeze
        SELECT CASE
          WHEN pg_catalog.txid_current_if_assigned() IS NOT NULL THEN true
          WHEN pg_catalog.to_regclass('pg_catalog.pg_dist_object') IS NULL THEN false
          ELSE pg_catalog.query_to_xml($$
            SELECT FROM pg_catalog.pg_locks
            WHERE pid = pg_catalog.pg_backend_pid() AND mode = 'RowExclusiveLock'
            UNION ALL
            SELECT FROM pg_catalog.pg_dist_object WHERE force_delegation$$,
            false, true, '')::text <> ''
        END
      SQL
      # Once PostgreSQL has decided that a SERIALIZABLE transaction must fail, it refuses each read
      # of a table that is no catalog. Every database has this table, and every role may read it.
      FAIL_IF_DOOMED = 'SELECT FROM information_schema.sql_sizing LIMIT 1'.freeze
      SERVER_VERSION_MIN = 100_000 # for txid_current_if_assigned
      MARK_POSITION = 2
      KEY_NOT_FOUND = 'IK008'.freeze
      SERIALIZATION_FAILURE = '40001'.freeze
      NOT_PREPARED = '26000'.freeze
      BRIEFLY = '200ms'.freeze

      def initialize(driver, attempt)
        @driver = driver
        @attempt = attempt
      end

      # Whether this PostgreSQL is new enough. The application's other databases can be older than
      # ours.
      def possible? = @driver.server_version >= SERVER_VERSION_MIN

      # Whether the open transaction has written, or we cannot tell.
      def may_have_written? = !possible? || @driver.pipeline? || true?(@driver.run(HAS_WRITTEN))

      # Runs the statement of the block in a transaction, and returns its result. With the Bundle of
      # that statement, all of it takes one round trip.
      def around(bundle)
        return or_roll_back(bundle) { run_bundled(bundle) } if bundle && markable?

        or_roll_back do
          @driver.run('BEGIN')
          yield.tap { commit('COMMIT') }
        end
      end

      # Runs the handler's COMMIT, which is in text, with the mark before it. Returns the COMMIT's
      # result.
      def in_place_of(text) = or_roll_back { commit(text) }

      private

      def markable? = @attempt.key.markable_on?(@driver)
      def commands(mark, text) = [CHECK, SAVEPOINT, mark, text]

      def run_bundled(bundle)
        mark = @attempt.key.mark_command(@driver)
        result, later = bundle.run(['BEGIN'], commands(mark, 'COMMIT'))
        deallocated?(later) ? commit_unprepared : after_commands(later, 'COMMIT')
        result
      end

      def deallocated?(results)
        mark_failed?(results) && results.last.error_field(PG::PG_DIAG_SQLSTATE) == NOT_PREPARED
      end

      # The savepoint has kept the work of the handler's statement.
      def commit_unprepared
        @driver.prepared.forget
        @driver.run("ROLLBACK TO #{SAVEPOINT}")
        commit('COMMIT')
      end

      def commit(text)
        return mark_apart_and_commit(text) unless markable?

        after_commands(@driver.results(*commands(@attempt.key.mark_text, text)), text)
      end

      def after_commands(results, text)
        return after_failed_mark(results.last, text) if mark_failed?(results)

        results.each(&:check)
        @attempt.note_mark if true?(results[MARK_POSITION])
        results.last
      end

      def mark_failed?(results) = results.size == MARK_POSITION + 1 && @driver.failed?

      # Marks on another connection, because the mark can fail in the handler's transaction for a
      # missing privilege, a read-only transaction, a serialization failure or a snapshot from
      # before the claim. But such a mark before a commit that cannot succeed would refuse the retry
      # for nothing.
      def after_failed_mark(result, text)
        sqlstate = result.error_field(PG::PG_DIAG_SQLSTATE)
        check = sqlstate == SERIALIZATION_FAILURE ? [FAIL_IF_DOOMED] : []
        if true?(@driver.run("ROLLBACK TO #{SAVEPOINT}", *check, HAS_WRITTEN))
          if sqlstate == KEY_NOT_FOUND
            mark_briefly(result)
          else
            @attempt.mark
          end
        end
        @driver.run_for_handler(text)
      end

      # The handler's transaction may have deleted the key with its principal, and then the other
      # connection waits for that transaction's lock. So we wait only briefly, and raise the first
      # error, which explains more than the timeout.
      def mark_briefly(refusal)
        @attempt.mark(lock_timeout: BRIEFLY)
      rescue PG::LockNotAvailable
        refusal.check
      end

      def mark_apart_and_commit(text)
        @attempt.mark if true?(@driver.run_for_handler(CHECK, HAS_WRITTEN))
        @driver.run_for_handler(text)
      end

      def true?(result) = result.map_types!(Driver::STRINGS).getvalue(0, 0) == 't'

      # Rolls back if the block fails or a timeout interrupts it, because a failed COMMIT leaves no
      # transaction open either.
      def or_roll_back(bundle = nil)
        is_done = false
        yield.tap { is_done = true }
      ensure
        roll_back(bundle) unless is_done
      end

      def roll_back(bundle)
        @driver.cancel { bundle ? bundle.finish : @driver.discard_results }
        @driver.run('ROLLBACK') unless @driver.idle? || @driver.lost?
      rescue PG::Error
        nil # the first error says more
      end
    end
  end
end
