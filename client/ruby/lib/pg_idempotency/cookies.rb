# The cookies that a response sets. Rails adds most of them later, in a middleware above ours.
require 'pg_idempotency/compat'
require 'pg_idempotency/header_text'

class PgIdempotency
  module Cookies
    module_function

    # Returns the Set-Cookie values of the cookies that have these names.
    def named(names, env, response)
      Compat.write_session_cookie(env) if names.include?(Compat.session_cookie_name(env))
      all(env, response).select do |line|
        names.include?(Rack::Utils.unescape(line[/\A[^=]*/].strip))
      end
    end

    def all(env, response)
      headers = [response.headers['Set-Cookie'], Compat.cookies_of_jar(env)].flatten.compact
      headers.flat_map { |header| HeaderText.encode(header).split("\n") }
    end
  end
end
