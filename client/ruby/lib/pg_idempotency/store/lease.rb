# Takes and releases the database connection of a request's thread. The gem shares that connection
# with the handler's models.
require 'pg_idempotency/base/compat'
require 'pg_idempotency/base/compat/own_commits'
require 'pg_idempotency/base/errors'
require 'pg_idempotency/store/deadline'
require 'pg_idempotency/store/driver'
require 'pg_idempotency/store/latest_pool'
require 'pg_idempotency/store/read_only'

class PgIdempotency
  class Lease
    LOST = 'The connection that the application had taken before the key was claimed is lost. ' \
           'A new one could lack its tenant or role, so the client has to retry.'.freeze

    attr_reader :pool

    # The Deadline for the gem's statements in this request.
    attr_reader :deadline

    def initialize(options, log)
      @pool = options.pool.extend(Compat::Pool)
      @latest_pool = LatestPool.new(options.model)
      @log = log
      # If one connection is silent, the idle ones probably are too. Active Record would check the
      # next of them without any deadline.
      @deadline = Deadline.new(options.database_timeout, log) { Compat.discard_idle(latest_pool) }
      # An earlier middleware may have taken a connection and prepared it, for example for a tenant.
      @prepared = Compat.active_connection_of(pool)
      @has_lost_prepared = false
    end

    def connection = Compat.connection_of(pool)
    def latest_pool = @latest_pool.find

    def driver(log)
      adapter = connection
      raw = Compat.raw_connection_of(adapter)
      return Driver.new(raw, deadline) if raw.is_a?(PG::Connection)

      raise "#{log.route}: pg_idempotency needs PostgreSQL and the gem pg, but the adapter is " \
            "#{adapter.adapter_name}. Name a class that connects to PostgreSQL in connection_class."
    end

    # The quoted name of the role that runs our statements.
    def role
      pool.with_connection do |adapter|
        Driver.new(Compat.raw_connection_of(adapter), deadline).role
      end
    rescue ActiveRecord::ActiveRecordError, PG::Error
      PG::Connection.quote_ident(pool.db_config.configuration_hash[:username].to_s)
    end

    def open_transactions = Compat.active_connection_of(pool)&.open_transactions || 0

    # We discard a lost connection ourselves, because newer versions of Rails do not check a
    # connection that was in use a moment ago.
    def discard_if_lost
      adapter = Compat.active_connection_of(pool) or return
      raw = Compat::OwnCommits.peek_at_raw_connection(adapter) or return
      discard(adapter) if Driver.new(raw).lost?
    end

    def discard(adapter)
      @has_lost_prepared = true if adapter.equal?(@prepared)
      Compat.discard(adapter)
    end

    # Takes the error of a claim, and retires the connection if it is read-only. Returns whether
    # the claim can be repeated on another connection after release.
    def replace_read_only(error)
      adapter = Compat.active_connection_of(pool) or return false
      ReadOnly.retire(adapter, error, @log) && !@prepared
    end

    # Call check_session before code of the handler runs. Raises Exhausted if the connection that
    # the application had prepared is lost.
    def check_session
      raise Exhausted, LOST if @has_lost_prepared
    end

    def release
      pool.release_connection unless @prepared
    end
  end
end
