# Classifies a text of SQL by what it can write and commit.
require 'pg_idempotency/base/sql_text'

class PgIdempotency
  class OwnCommits
    # The kinds are:
    #
    #   :harmless  it writes nothing and commits nothing
    #   :commit    it is one COMMIT
    #   :query     it may write, and does the same inside of a transaction as outside
    #   :utility   it may write, and may behave differently inside of a transaction, such as CALL
    #   :opaque    it can have an effect that a mark before the COMMIT would not see
    module StatementKind
      COMMIT = /\A(?:COMMIT|END)(?:\s+(?:WORK|TRANSACTION))?(?:\s+AND(?:\s+NO)?\s+CHAIN)?\z/i
      # A notification and a cursor WITH HOLD do their work during the COMMIT.
      OPAQUE = /
        \A(?:COMMIT|END|PREPARE\s+TRANSACTION|ROLLBACK\s+PREPARED|NOTIFY)\b
        |\ADECLARE\b.*\bWITH\s+HOLD\b
      /imx
      NOTIFIES = /\bpg_notify\b/i
      # Active Record tests a connection with SELECT 1.
      HARMLESS = /
        \A(?:BEGIN|START|ROLLBACK|ABORT|SAVEPOINT|RELEASE|SET|RESET|SHOW|DISCARD|LOCK|LISTEN
          |UNLISTEN|PREPARE|DEALLOCATE|DECLARE|FETCH|MOVE|CLOSE)\b
        |\ASELECT\s+1\z
      /ix
      QUERY = /\A[(\s]*(?:SELECT|INSERT|UPDATE|DELETE|MERGE|WITH|VALUES|TABLE|EXPLAIN|EXECUTE)\b/i
      # Most texts are one such statement, which can be long. Its first word says enough.
      USUAL_START = /\A(?:SELECT(?!\s+1\b)|INSERT|UPDATE|DELETE)\s/i

      module_function

      def of(text)
        bytes = text.b
        return :opaque if NOTIFIES.match?(bytes) # also in the body of DO
        return :query if USUAL_START.match?(bytes) && !bytes.include?(';')

        statements = bytes.gsub(SqlText::QUOTED, ' ').split(';').map(&:strip).reject(&:empty?)
        return :commit if statements.size == 1 && COMMIT.match?(statements.first)
        return :opaque if statements.any?(OPAQUE)
        return :harmless if statements.all?(HARMLESS)
        return :query if statements.all?(QUERY)

        SqlText.control?(text) ? :opaque : :utility
      end
    end
  end
end
