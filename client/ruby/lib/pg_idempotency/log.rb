# The lines that the gem writes to the log.
require 'concurrent'
require 'logger'
require 'pg_idempotency/route_name'

class PgIdempotency
  # Each line starts with the route of the request. Control characters are escaped, so that a
  # client's text cannot begin a new line.
  class Log
    WARNED = Concurrent::Set.new
    WARNED_MAX = 1000
    WARNED_AT_START = Concurrent::Set.new
    ROUTE_LENGTH_MAX = 200
    ID_IN_PATH = RouteName::ID_IN_PATH # its name in version 1.3

    def self.printable(text)
      valid = text.to_s.dup.force_encoding(Encoding::UTF_8).scrub
      valid.gsub(/[[:cntrl:]\u2028\u2029]/) { |character| character.dump[1..-2] }
    end

    # Logs the warning once per process. Prefers Rails' logger, because Active Record may not be
    # loaded yet, and Rails decides when to load it.
    def self.warn_at_start(text)
      return unless WARNED_AT_START.add?(text)

      logger = defined?(::Rails.logger) ? ::Rails.logger : ActiveRecord::Base.logger
      (logger || Logger.new($stderr)).warn(text)
    end

    def initialize(env)
      @env = env
    end

    # A pattern for the option routes that matches this request.
    def route = Log.printable(RouteName.new(@env))[0, ROUTE_LENGTH_MAX]

    # Logs the warning once per route.
    def warn(text)
      line = line_of(text)
      return if WARNED.include?(line)

      WARNED.clear if WARNED.size >= WARNED_MAX
      logger.warn(line) if WARNED.add?(line)
    end

    def warned?(text) = WARNED.include?(line_of(text))

    def error(text) = logger.error("#{route}: #{Log.printable(text)}")

    # Exceptions print `inspect`, so leave out the Rack environment.
    def inspect = "#<#{self.class} #{route}>"

    private

    def line_of(text) = "#{route} #{Log.printable(text)}"
    def logger = ActiveRecord::Base.logger || Logger.new($stderr)
  end
end
