# Warns that a request with a key ran unprotected, because the option principal returned no user.
class PgIdempotency
  # Either the request comes from an anonymous visitor, or the application authenticates it only
  # after the gem has run. We do not claim the key at that later point, because the part of the
  # handler before the claim would run again for every replay.
  class MissingUser
    VISITOR = 'which has no effect, because principal returned nil. To protect visitors too, ' \
              'return their id from the option guest.'.freeze
    LATE_USER = 'succeeded without protection, because principal found its user only after the ' \
                'request had run.'.freeze
    LOGIN = 'If this route is a login, give it the rule exclude: true.'.freeze
    MOVE_MIDDLEWARE = 'If a controller authenticates, replace the middleware with this line ' \
                      'below that callback, and keep your other options: idempotent principal: ' \
                      '-> { current_user&.id }. If a middleware authenticates, add ours with ' \
                      'config.middleware.insert_after ThatMiddleware, PgIdempotency. Elsewhere, ' \
                      'let principal check the credentials.'.freeze
    MOVE_LINE = 'Authenticate in a before_action, and repeat this line below it, with all your ' \
                'options: idempotent principal: -> { current_user&.id }.'.freeze

    # remedy is advice for the log: how to move the claim of the key after the authentication.
    def initialize(env, options, log, remedy)
      @env = env
      @options = options
      @log = log
      @late_user = "#{LATE_USER} #{remedy} #{LOGIN}"
    end

    # Logs the warning, after a successful response. Once we have logged that a route authenticates
    # too late, we do not call principal again, so that route gets no warning about visitors.
    def explain
      return if @log.warned?(@late_user)

      @log.warn(user_now? ? @late_user : "got an #{@options.header}, #{VISITOR}")
    end

    private

    # Whether principal finds a user now that the handler has run. The response already exists, so
    # we ignore whatever principal raises, and what Warden throws.
    def user_now?
      catch(:warden) do
        user = @options.principal&.call(@env)
        return user && !user.to_s.empty?
      end
      false
    rescue StandardError
      false
    end
  end
end
