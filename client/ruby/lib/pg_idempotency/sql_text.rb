# Finds the statements in a text of SQL that would end or damage the transaction of a request.
class PgIdempotency
  module SqlText
    # The names of our savepoints start with it.
    SAVEPOINT_PREFIX = 'pg_idempotency_'.freeze

    # Comments, strings and quoted names, in which keywords and semicolons have no meaning.
    QUOTED = %r{
      --[^\n\r]*
      | (?<comment>/\*(?>[^*/]+|\g<comment>|\*(?!/)|/(?!\*))*\*/)
      | (?<![\w$\x80-\xff])e'(?>[^'\\]+|\\.|'')*'
      | '[^']*'
      | "[^"]*"
      | (?<![\w$\x80-\xff])(?<tag>\$(?!\d)[\w\x80-\xff]*\$).*?\k<tag>
    }imnx
    FUNCTION_BODY = /\bBEGIN\s+ATOMIC\b.*?;\s*END\b/im
    CONTROL = /
      (?:\A|;)\s*
      (?:BEGIN|START|COMMIT|END|ABORT|PREPARE\s+TRANSACTION
        |ROLLBACK(?!\s+(?:(?:WORK|TRANSACTION)\s+)?TO\b))\b
    /ix
    SAVEPOINT_COMMAND = /(?:\A|;)\s*(?:SAVEPOINT|RELEASE|ROLLBACK)\b/i
    KEYWORD = /\b(?:BEGIN|START|COMMIT|END|ABORT|PREPARE|ROLLBACK|SAVEPOINT|RELEASE)\b/i

    module_function

    # Whether a statement in the text begins or ends a transaction, or names one of our savepoints.
    def control?(text)
      bytes = text.b
      return false unless KEYWORD.match?(bytes)

      code = bytes.gsub(QUOTED, ' ').gsub(FUNCTION_BODY, ' ')
      return true if CONTROL.match?(code)

      SAVEPOINT_COMMAND.match?(code) && bytes.downcase.include?(SAVEPOINT_PREFIX)
    end
  end
end
