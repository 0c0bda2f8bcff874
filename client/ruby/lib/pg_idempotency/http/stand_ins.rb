# The headers that PostgreSQL gets in place of the handler's, which are sealed.
class PgIdempotency
  # They lead PostgreSQL to the same decisions as the real headers, and reveal no more.
  module StandIns
    PAGE_TYPES = %w[text/html application/xhtml].freeze
    # The same as in sql/requests/redirects.sql.
    PATH_BEFORE_QUERY = %r{\A(?:[a-z]+://[^/?]*)?([^?]*)\?}

    module_function

    def content_type(value) = value.to_s.b.start_with?(*PAGE_TYPES) ? 'text/html' : ''

    # Tells only whether a redirect stays on the path of the action, and adds a query.
    def location(value, action)
      path = value.to_s.b[PATH_BEFORE_QUERY, 1]
      path && ['', action.b.split(/ /)[1]].include?(path) ? '?' : '/'
    end
  end
end
