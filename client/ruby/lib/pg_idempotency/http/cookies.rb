# Finds the cookies that a response sets, including those that Rails adds only later, in a
# middleware outside of the gem's.
require 'pg_idempotency/base/compat'
require 'pg_idempotency/http/header_text'

class PgIdempotency
  module Cookies
    module_function

    # Returns the Set-Cookie values of the cookies that have these names.
    def named(names, env, response)
      Compat.write_session_cookie(env) if names.include?(Compat.session_cookie_name(env))
      all(env, response).select { |line| names.include?(name_of(line)) }
    end

    # The response can be ours or that of Rails. Without a response, only the jar counts.
    def all(env, response)
      HeaderText.lines_of([response && response.headers['Set-Cookie'], Compat.cookies_of_jar(env)])
    end

    def names(env, response) = all(env, response).map { |line| name_of(line) }

    # A line without "=" is all value, so its name is empty.
    def name_of(line)
      name = line[/\A[^=;]*(?==)/].to_s.strip
      Rack::Utils.unescape(name)
    rescue ArgumentError
      name
    end
  end
end
