# Finds the statements in a text of SQL that would end the transaction of a request, or whose effect
# would outlast a transaction of the handler.
class PgIdempotency
  # tests/vectors has the same rules, in sql_text.json and local_state.json.
  module SqlText
    # The names of all our savepoints start with this prefix.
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
    DEFINING_KEYWORD = /\b(?:CREATE|ALTER|DO|CALL)\b/i
    DEFINITION = /(?:\A|;)\s*#{DEFINING_KEYWORD}/
    SET_CONSTRAINTS = /\bSET\s+CONSTRAINTS\b/i
    SETTING_KEYWORD = %r{(?:\A|[;/\n])\s*(?:RE)?SET\b|set_config}i
    SET = /
      (?:\A|;)\s*(?:RESET|SET(?:\s+(?<local>LOCAL)|\s+SESSION(?!\s+AUTHORIZATION))?)
      \s+(?<name>TIME\s+ZONE|SESSION\s+AUTHORIZATION|[\w.$]+)
    /ix
    SET_CONFIG = /\bset_config\s*\(\s*(?:'(?<name>[\w.$]+)')?/i
    FOR_SESSION = /,\s*(?:false|'f'|'false')\s*\)/i
    # These words can follow SET, but are not settings.
    NO_SETTINGS = %w[constraints transaction].freeze
    OTHER_NAMES = { 'time zone' => 'timezone', 'schema' => 'search_path',
                    'session authorization' => 'session_authorization' }.freeze
    # If set_config gets its name as a parameter, we cannot read the name, and assume these two
    # settings.
    USUAL_SETTINGS = %w[role search_path].freeze
    PLAIN_NAME = /\A"[\w.$]+"\z/
    PARENTHESES = /(?<group>\((?>[^()]+|\g<group>)*\))/
    # A call of set_config whose arguments have been removed, with an optional cast and alias.
    SETTING_CALL =
      /\s*(?:pg_catalog\s*\.\s*)?set_config\s*\(\)(?:\s*::\s*\w+)?(?:\s*\b\w+){0,2}\s*/i
    ONLY_SETS = /
      \A\s*(?:(?:RE)?SET\b
        |SELECT\b#{SETTING_CALL}(?:,#{SETTING_CALL})*(?:\bFROM\b|\bWHERE\b|\z)
        |SELECT\s*\*\s*FROM\b#{SETTING_CALL}\z)
    /ix

    Setting = Struct.new(:name, :local)

    module_function

    # Whether a statement in the text begins or ends a transaction, or names one of our savepoints.
    def control?(text)
      bytes = text.b
      return false unless KEYWORD.match?(bytes)

      code = bytes.gsub(QUOTED, ' ').gsub(FUNCTION_BODY, ' ')
      return true if CONTROL.match?(code)

      SAVEPOINT_COMMAND.match?(code) && bytes.downcase.include?(SAVEPOINT_PREFIX)
    end

    def declares_cursor?(text) = /\bDECLARE\b/i.match?(text.b)

    # Whether a statement in the text can create a constraint.
    def can_define?(text)
      DEFINING_KEYWORD.match?(text.b) && DEFINITION.match?(text.b.gsub(QUOTED, ' '))
    end

    # Whether the text has SET CONSTRAINTS, even in the body of DO or with a comment between the
    # words.
    def sets_constraints?(text)
      bytes = text.b
      /CONSTRAINTS/i.match?(bytes) && [bytes, bytes.gsub(QUOTED, ' ')].any?(SET_CONSTRAINTS)
    end

    # The Settings that the text changes.
    def settings(text)
      bytes = text.b
      return [] unless SETTING_KEYWORD.match?(bytes)

      code = bytes.gsub(QUOTED) { |quoted| PLAIN_NAME.match?(quoted) ? quoted[1..-2] : ' ' }
      settings_of_commands(code) + (SET_CONFIG.match?(code) ? settings_of_calls(bytes) : [])
    end

    # Whether the text does nothing but change settings.
    def only_sets?(text)
      statements = text.b.gsub(QUOTED, ' ').gsub(PARENTHESES, '()').split(';')
      statements.all? { |statement| statement.strip.empty? || ONLY_SETS.match?(statement) }
    end

    # Like gsub with a block, but leaves comments, strings and quoted names alone.
    def replace(text, pattern)
      return text unless pattern.match?(text.b)

      replaced = text.b.gsub(/#{QUOTED}|(?<found>#{pattern})/n) do |match|
        Regexp.last_match(:found) ? yield(match).b : match
      end
      replaced.force_encoding(text.encoding)
    end

    def settings_of_commands(code)
      code.scan(SET).filter_map do |local, words|
        name = words.downcase.split.join(' ')
        Setting.new(OTHER_NAMES.fetch(name, name), !local.nil?) unless NO_SETTINGS.include?(name)
      end
    end

    def settings_of_calls(text)
      text.split(/(?=\bset_config\b)/i).flat_map do |call|
        match = SET_CONFIG.match(call) or next []
        names = match[:name] ? [match[:name].downcase] : USUAL_SETTINGS
        names.map { |name| Setting.new(name, !FOR_SESSION.match?(call)) }
      end
    end
  end
end
