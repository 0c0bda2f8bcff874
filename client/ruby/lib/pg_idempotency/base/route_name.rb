# Names the route of a request as a pattern of the option routes, such as "POST /orders/:id".
require 'pg_idempotency/base/compat'
require 'pg_idempotency/base/compat/routing'

class PgIdempotency
  # Rules match the path that the client has sent, so the name starts from that path. Rails' routes
  # tell which of its segments are parameters, even before the request has reached the router.
  class RouteName
    ID = /[0-9]|.{20}/m # a segment that the log shows as *
    # A token can look like anything, so a page shows only short words in lower case.
    WORDS = /\A[a-z]{1,15}(?:[-_][a-z]{1,15})*(?:\.[a-z]{1,4})?\z/

    def initialize(env)
      @env = env
    end

    def to_s = "#{@env['REQUEST_METHOD'].to_s.b} /#{(routed || without_ids(sent)).join('/')}"

    # The request's path without ids and tokens, if its route has no fixed segment and so serves
    # many pages. Returns nil for any other route.
    def page
      return unless match && split(match.rest).empty?
      return if match.segments.empty? || !match.segments.all?(/\*/)

      "/#{sent.map { |segment| WORDS.match?(segment) ? segment : '*' }.join('/')}"
    end

    private

    def sent = split(Compat.sent_path(@env))
    def split(path) = path.to_s.b.split('/').reject(&:empty?)

    # Returns nil if no route of Rails fits. Of several routes the narrowest counts, so that a rule
    # with this name does not also cover its neighbours.
    def match
      return @match if defined?(@match)

      matches = Compat::Routing.matches(@env).select { |one| ends_with?(sent, one.path) }
      @match = matches.max_by { |one| one.segments.grep_v(/\*/).size }
    rescue StandardError
      nil # the router refuses some paths, and a line in the log must not fail the request
    end

    def routed
      return unless match

      prefix = sent.first(sent.size - split(match.path).size)
      rest = without_ids(split(match.rest))
      without_ids(prefix) + up_to_wildcard(declared(match.segments) + rest)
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

    # For segments whose route we cannot see. Rails still names the parameters of an engine's mount.
    def without_ids(segments)
      names = Compat.path_parameters(@env).except(:controller, :action, :format).invert
      segments.map do |segment|
        next ":#{names[segment]}" if names.key?(segment)

        ID.match?(segment) ? '*' : segment.gsub('*', '%2A')
      end
    end
  end
end
