# Decides whether and how to mark the key for one call that a handler makes to the gem pg.
require 'pg_idempotency/base/compat/own_commits'
require 'pg_idempotency/own_commits/marked_commit'
require 'pg_idempotency/own_commits/statement_kind'
require 'pg_idempotency/store/driver'

class PgIdempotency
  class OwnCommits
    class WatchedCall
      # The block makes the call as the handler has made it. We may run the Bundle instead of the
      # block.
      def initialize(raw, attempt, bundle, &original)
        @driver = Driver.new(raw, attempt.deadline)
        @attempt = attempt
        @bundle = bundle
        @original = original
      end

      def untouched = @original.call

      # For a call that sends the text and waits for its result.
      def run(text)
        return untouched if @driver.lost? || @driver.pipeline? # the call will fail

        @driver.discard_results # as the original call would
        kind = kind_of(text)
        @driver.idle? ? run_alone(kind, text) : run_in_transaction(kind, text)
      end

      # For a call that sends the text without waiting, so that no statement of ours can follow it.
      def start(text)
        kind = kind_of(text)
        return untouched if kind == :harmless
        return untouched if in_transaction? && %i[query utility].include?(kind)

        mark_first
      end

      # An unnamed prepared statement marks first, because a later statement of ours would replace
      # it.
      def prepare(name) = name.to_s.empty? ? mark_first : untouched

      def write_large_object = in_transaction? ? untouched : mark_first

      # Returns the SQL of the prepared statement with this name, or nil if the SQL is unknown.
      def prepared_text(name)
        return if @driver.pipeline? || @driver.lost?

        # The lookup finds nothing behind PgBouncer, which renames prepared statements, and cannot
        # run in a failed transaction.
        @driver.prepared_text(name.to_s) || Compat::OwnCommits.stand_in_for_prepared(name.to_s)
      end

      private

      def in_transaction? = !@driver.pipeline? && (@driver.healthy? || @driver.failed?)
      def kind_of(text) = text.respond_to?(:to_str) ? StatementKind.of(text.to_str) : :opaque
      def marked_commit = @marked_commit ||= MarkedCommit.new(@driver, @attempt)

      def run_alone(kind, text)
        case kind
        when :harmless, :commit then untouched
        when :query then run_query(text)
        else mark_first
        end
      end

      def run_query(text)
        return mark_first unless marked_commit.possible?

        marked_commit.around((@bundle if @bundle.possible?(text)), &@original)
      end

      def run_in_transaction(kind, text)
        return mark_first if kind == :opaque
        return untouched unless kind == :commit
        return untouched if @driver.failed? # that COMMIT rolls back

        marked_commit.possible? ? marked_commit.in_place_of(text.to_str) : mark_first
      end

      def mark_first
        @attempt.mark
        untouched
      end
    end
  end
end
