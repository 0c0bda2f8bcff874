# Says in the log why a key had no effect, when principal has found no user for it.
class PgIdempotency
  # Either the request comes from a visitor, or the application authenticates it after the gem has
  # run. The key is not claimed late, because a replay would run the first part of the handler.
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

    # remedy says how to claim the key after the authentication.
    def initialize(env, options, log, remedy)
      @env = env
      @options = options
      @log = log
      @late_user = "#{LATE_USER} #{remedy} #{LOGIN}"
    end

    # Call explain after a success. Once a route has had a late user, principal is not asked again,
    # so a visitor can no longer be told from such a user.
    def explain
      return if @log.warned?(@late_user)

      @log.warn(user_now? ? @late_user : "got an #{@options.header}, #{VISITOR}")
    end

    private

    # Whether principal finds a user now. The response already exists, so nothing that principal
    # raises or throws may replace it.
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
