# The statements of the gem that PostgreSQL keeps for one connection, so that it plans them once.
require 'digest'

class PgIdempotency
  # A handler or a pool can deallocate these statements without our knowledge. So use a name only
  # where the error 26000 undoes no work of the handler, and call forget after that error.
  class PreparedStatements
    # Preparing takes round trips, which a connection with a short life would not win back.
    FIRST_WAIT = 4
    LONGEST_WAIT = 4000
    BACKEND = 'SELECT pg_catalog.pg_backend_pid()::text'.freeze

    def initialize
      @names = {} # by the texts of the statements
      @uses = 0
      @wait = FIRST_WAIT
    end

    def any? = @names.any?

    # Returns nil unless the statement with this text is prepared.
    def name_of(text) = @names[text]

    # Counts a use of the driver's idle connection, and prepares the texts after enough uses.
    def note_use(driver, texts)
      return if any? || (@uses += 1) <= @wait
      return @wait = Float::INFINITY if behind_pooler?(driver)

      @names = texts.to_h { |text| [text, prepare(driver, text)] }
    end

    # Waits longer after each loss, because some pools reset a connection after every request.
    def forget
      @names = {}
      @uses = 0
      @wait = [@wait * 10, LONGEST_WAIT].min
    end

    private

    # A pooler can give each transaction another backend, so it invents the process id of a client.
    def behind_pooler?(driver) = driver.value(BACKEND) != driver.raw.backend_pid.to_s

    def prepare(driver, text)
      name = "#{text[/idempotency_\w+(?=\()/]}_#{Digest::SHA256.hexdigest(text)[0, 8]}"
      driver.with_deadline { driver.raw.prepare(name, text) }
      name
    rescue PG::DuplicatePstatement
      name # it has the same text
    end
  end
end
