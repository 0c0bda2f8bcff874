# Stands between the application and the server, and cuts connections where a test says so.
require 'socket'
require 'tmpdir'

class Proxy
  SOCKET = '.s.PGSQL.5432'.freeze
  READY = /Z\0\0\0\x05[ITE]\z/n

  # The folder of its socket.
  attr_reader :folder

  # While it is true, new connections end at once.
  attr_accessor :is_down

  def initialize
    @folder = Dir.mktmpdir
    @listener = UNIXServer.new(File.join(@folder, SOCKET))
    @sockets = Concurrent::Set.new
    @rule = nil
    @is_down = false
    @thread = Thread.new { loop { connect(@listener.accept) } }
  end

  # Cuts once, at the first message of a client for which the block is true. With :reply, the server
  # gets that message, and only its reply is lost. With :request, it does not.
  def lose(what, then_down: false, &is_chosen)
    @rule = lambda do |bytes|
      next unless is_chosen.call(bytes)

      @rule = nil
      @is_down = then_down
      what
    end
  end

  # Returns whether there was a cut that has not happened.
  def disarm = !@rule.nil?.tap { @rule = nil }

  def go_down
    @is_down = true
    @sockets.to_a.each(&:close)
  end

  def stop
    @thread.kill.join
    go_down
    @listener.close
    FileUtils.remove_entry(@folder)
  end

  private

  def connect(client)
    return client.close if @is_down

    server = UNIXSocket.new(File.join(ENV.fetch('PGHOST'), SOCKET))
    @sockets.merge([client, server])
    Thread.new do
      relay(client, server)
    rescue IOError, SystemCallError
      nil # one side has gone
    ensure
      [client, server].each { |socket| @sockets.delete(socket.tap(&:close)) }
    end
  end

  def relay(client, server)
    loss = nil
    loop do
      source = IO.select([client, server]).first.first
      bytes = source.readpartial(65_536)
      loss ||= @rule&.call(bytes) if source == client
      break if loss == :request
      next server.write(bytes) if source == client
      next client.write(bytes) unless loss
      break if READY.match?(bytes)
    end
  end
end
