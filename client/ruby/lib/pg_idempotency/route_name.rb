# Names the route of a request as a pattern of the option routes, such as "POST /orders/:id".
require 'pg_idempotency/compat'
require 'pg_idempotency/compat/routing'

class PgIdempotency
  # Rules match the path that the client has sent, so the name starts from that path. Rails' routes
  # tell which of its segments are parameters, even before the request has reached the router.
  class RouteName
    ID_IN_PATH = %r{(?<=/)(?:\d+|[\h-]{16,})(?=/|\z)}

    def initialize(env)
      @env = env
    end

    def to_s
      sent = split(Compat.sent_path(@env))
      "#{@env['REQUEST_METHOD'].to_s.b} /#{(routed(sent) || guessed(sent)).join('/')}"
    end

    private

    def split(path) = path.to_s.b.split('/').reject(&:empty?)

    # Returns nil if no route of Rails fits. Of several routes the narrowest counts, so that a rule
    # with this name does not also cover its neighbours.
    def routed(sent)
      matches = Compat::Routing.matches(@env).select { |match| ends_with?(sent, match.path) }
      match = matches.max_by { |one| one.segments.grep_v(/\*/).size } or return

      prefix = sent.first(sent.size - split(match.path).size)
      guessed(prefix) + up_to_wildcard(declared(match.segments) + guessed(split(match.rest)))
    rescue StandardError
      nil # the router refuses some paths, and a line in the log must not fail the request
    end

    # Whether the sent path ends with the routed path. It does not if a middleware has rewritten it.
    def ends_with?(sent, path)
      ending = split(path.downcase)
      sent.last(ending.size).map(&:downcase) == ending
    end

    # A pattern has no parameters within a segment, so "@*name" becomes ":name".
    def declared(segments)
      segments.map do |segment|
        segment.include?('**') ? '**' : segment.b.sub(/\A.*?\*(\w+).*/, ':\1')
      end
    end

    def up_to_wildcard(segments) = segments[0..segments.index('**')]

    # Without a route, a segment is a parameter if Rails has taken it for one, or if it looks like
    # an id.
    def guessed(segments)
      names = Compat.path_parameters(@env).except(:controller, :action, :format).invert
      segments.map do |segment|
        name = names[segment] || ('id' if ID_IN_PATH.match?("/#{segment.sub(/\.\w+\z/, '')}"))
        name ? ":#{name}" : segment.gsub('*', '%2A')
      end
    end
  end
end
