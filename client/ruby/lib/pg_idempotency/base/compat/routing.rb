# The private names of Rails' router that the log needs to name a route.
class PgIdempotency
  module Compat
    module Routing
      # A route that fits path. In segments, a parameter is a star and its name, and a wildcard is
      # **. rest is the end of the path, which the route leaves to a mounted application. target is
      # that application, or the name of a controller, such as "admin/orders".
      Match = Struct.new(:path, :segments, :rest, :target)

      module_function

      # The routes of Rails that fit the request, each as a Match for the end of its path. No
      # constraint with a block is asked, because that could sign a user in.
      def matches(env)
        routes = env['action_dispatch.routes'] or return []
        # A mount, or a middleware for tenants, moves the start of the path into SCRIPT_NAME.
        moved = env['SCRIPT_NAME'].to_s.delete_prefix(env[routes.env_key].to_s)
        paths = ["#{moved}#{env['PATH_INFO']}", env['PATH_INFO'].to_s].uniq
        paths.flat_map { |path| matches_in(routes, path, env) }
      end

      def matches_in(routes, path, env)
        path = ActionDispatch::Journey::Router::Utils.normalize_path(path)
        request = routes.request_class.new(env.merge('PATH_INFO' => path))
        candidates = []
        routes.router.recognize(request) { |route, _parameters| candidates << route }
        candidates.flat_map { |route| matches_of(route, path, env) }
      end

      def matches_of(route, path, env)
        found = route.path.match(path)
        segments = segments_of(route, found)
        inner = if route.app.engine?
                  matches_in(route.app.rack_app.routes, found.post_match, env)
                else
                  []
                end
        target = route.defaults[:controller] || route.app.rack_app
        return [Match.new(path, segments, found.post_match, target)] if inner.empty?

        inner.map { |match| Match.new(path, segments + match.segments, match.rest, match.target) }
      end

      def segments_of(route, found)
        wildcards = route.path.spec.to_s.scan(/\*(\w+)/).flatten
        names = found.names.zip(found.captures).select(&:last).map(&:first)
        stars = names.to_h { |name| [name.to_sym, wildcards.include?(name) ? '**' : "*#{name}"] }
        route.format(stars).delete_suffix('.*format').split('/').reject(&:empty?)
      end
    end
  end
end
