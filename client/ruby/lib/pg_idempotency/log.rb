# The lines that the gem writes to the log.
require 'concurrent'
require 'logger'
require 'pg_idempotency/compat'

class PgIdempotency
  # Each line starts with the route of the request. Text of a client cannot begin a new line.
  class Log
    WARNED = Concurrent::Set.new
    WARNED_MAX = 1000
    WARNED_AT_START = Concurrent::Set.new
    ROUTE_LENGTH_MAX = 200
    ID_IN_PATH = %r{(?<=/)(?:\d+|[\h-]{16,})(?=/|\z)}

    def self.printable(text)
      valid = text.to_s.dup.force_encoding(Encoding::UTF_8).scrub
      valid.gsub(/[[:cntrl:]\u2028\u2029]/) { |character| character.dump[1..-2] }
    end

    # Once per process. Active Record may not be loaded yet, and Rails decides when to do that.
    def self.warn_at_start(text)
      return unless WARNED_AT_START.add?(text)

      logger = defined?(::Rails.logger) ? ::Rails.logger : ActiveRecord::Base.logger
      (logger || Logger.new($stderr)).warn(text)
    end

    def initialize(env)
      @env = env
    end

    # Rails knows the controller after it has called it. Until then, the path stands for it.
    def route
      name = Compat.controller_action(@env)
      name ||= "#{@env['REQUEST_METHOD']} #{@env['PATH_INFO']}".b.gsub(ID_IN_PATH, ':id')
      Log.printable(name)[0, ROUTE_LENGTH_MAX]
    end

    # Once per route.
    def warn(text)
      line = "#{route} #{Log.printable(text)}"
      return if WARNED.include?(line)

      WARNED.clear if WARNED.size >= WARNED_MAX
      logger.warn(line) if WARNED.add?(line)
    end

    def error(text) = logger.error("#{route}: #{Log.printable(text)}")

    # Errors show it, and the environment has secrets.
    def inspect = "#<#{self.class} #{route}>"

    private

    def logger = ActiveRecord::Base.logger || Logger.new($stderr)
  end
end
