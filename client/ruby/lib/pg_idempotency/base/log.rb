# The lines that the gem writes to the log.
require 'concurrent'
require 'logger'
require 'pg_idempotency/base/route_name'

class PgIdempotency
  # Each line starts with the route of the request. Control characters are escaped, so that a
  # client's text cannot begin a new line.
  class Log
    WARNED = Concurrent::Set.new
    WARNED_MAX = 1000
    WARNED_PAGES = Concurrent::Set.new
    PAGES_MAX = 100
    ROUTE_LENGTH_MAX = 200
    VALUE_LENGTH_MAX = 200
    BROAD_PATTERN = "A rule should name the path, because this route's pattern also matches " \
                    'other routes.'.freeze

    def self.printable(text)
      valid = text.to_s.dup.force_encoding(Encoding::UTF_8).scrub
      valid.gsub(/[[:cntrl:]\u2028\u2029]/) { |character| character.dump[1..-2] }
    end

    # Shortens a value that a client may have chosen, and puts it in quotes that it cannot end.
    def self.quoted(value)
      text = value.to_s.dup.force_encoding(Encoding::UTF_8).scrub[0, VALUE_LENGTH_MAX]
      %("#{text.gsub(/["\\]/) { |character| "\\#{character}" }}")
    end

    def self.logger = ActiveRecord::Base.logger || Logger.new($stderr)

    def initialize(env)
      @env = env
    end

    # A pattern for the option routes that matches this request.
    def route = shortened(RouteName.new(@env))

    # Logs the warning once per route, or once per page if the route has no fixed segment. Texts
    # with the same topic count as one warning.
    def warn(text, topic: text)
      lines, known = line_of(topic)
      return if lines.include?(known)

      line = topic == text ? known : line_of(text).last
      WARNED.clear if WARNED.size >= WARNED_MAX
      logger.warn(line) if lines.add?(known)
    end

    def warned?(text) = line_of(text).then { |lines, line| lines.include?(line) }

    def error(text)
      name = RouteName.new(@env)
      page = " The path was #{shortened(name.page)}." if name.page
      logger.error("#{shortened(name)}: #{Log.printable(text)}#{page}")
    end

    # Exceptions print `inspect`, so leave out the Rack environment.
    def inspect = "#<#{self.class} #{route}>"

    private

    # Returns the set that remembers a warning, and the warning's line. A client can invent pages,
    # so after PAGES_MAX lines a new page gets only the line of its route.
    def line_of(text)
      name = RouteName.new(@env)
      line = "#{shortened(name)} #{Log.printable(text)}"
      page = name.page or return [WARNED, line]

      with_page = "#{line} The path was #{shortened(page)}. #{BROAD_PATTERN}"
      has_room = WARNED_PAGES.size < PAGES_MAX || WARNED_PAGES.include?(with_page)
      has_room ? [WARNED_PAGES, with_page] : [WARNED, "#{line} #{BROAD_PATTERN}"]
    end

    def shortened(name) = Log.printable(name)[0, ROUTE_LENGTH_MAX]
    def logger = Log.logger
  end
end
