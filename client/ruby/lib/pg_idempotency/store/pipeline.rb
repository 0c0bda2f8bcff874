# Sends several statements in one round trip, with the pipeline mode of libpq.
class PgIdempotency
  # If a timeout interrupts a pipeline, the connection stays in pipeline mode until finish is called
  # again.
  class Pipeline
    LOST = 'the connection was lost'.freeze

    # Pipeline mode needs pg 1.3 and libpq 14.
    def self.possible?(raw) = raw.respond_to?(:enter_pipeline_mode)

    # The results that have arrived. If a statement has failed, its error is the last of them.
    attr_reader :results

    def initialize(raw)
      @raw = raw
      @results = []
      @state = :new # then :sending, :reading and :finished
      @loss = nil
    end

    # The block sends the statements.
    def run
      @raw.enter_pipeline_mode
      @state = :sending
      yield
      finish
    rescue ArgumentError, TypeError, EncodingError
      finish # the driver has refused to send a statement
      raise
    end

    # Waits for the remaining results, and leaves pipeline mode.
    def finish
      return if @state == :finished

      @raw.pipeline_sync if @state == :sending
      @state = :reading
      read_results
      @raw.exit_pipeline_mode
      @state = :finished
    rescue PG::Error => e
      @state = :finished
      @loss = e
    end

    # Whether the connection has failed before the last result.
    def lost? = !@loss.nil?

    # Yields the results of the statements that have succeeded, and raises the first error. A lost
    # connection is raised last, because PostgreSQL may have said why it ends the session.
    def check
      @results.each { |result| block_given? ? yield(result.check) : result.check }
      raise @loss if @loss
    end

    private

    # One nil ends the results of each statement. After two, there is nothing left to read.
    def next_result
      result = @raw.get_result
      result || @raw.get_result
    end

    def read_results
      while (result = next_result)
        return if result.result_status == PG::PGRES_PIPELINE_SYNC

        @results << result unless result.result_status == PG::PGRES_PIPELINE_ABORTED
      end
      raise PG::ConnectionBad, LOST if @raw.status != PG::CONNECTION_OK
    end
  end
end
