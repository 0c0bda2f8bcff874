# Starts the proxy of the conformance program in front of PostgreSQL, and tells it where to cut.
require 'json'
require_relative 'server'

class ProxyControl
  PROGRAM = File.join(Server::ROOT, 'tests/conformance/protocol/proxy.py')

  # Yields the control and the folder of the proxy's socket.
  def self.open
    Dir.mktmpdir do |folder|
      IO.popen([PROGRAM, ENV.fetch('PGHOST'), '5432', '--folder', folder, '--control'],
               'r+') do |pipe|
        pipe.readline # the proxy listens
        yield new(pipe), folder
      end
    end
  end

  def initialize(pipe)
    @pipe = pipe
  end

  # The next request with the word meets the fate :lose_request, :lose_reply or :pass.
  def once(word, fate, **options) = call(:once, word: word, fate: fate, **options)

  def go_down = %i[go_down cut_all].each { |name| call(name) }

  # Lets all requests pass again. Returns whether the proxy has cut a connection.
  def come_back = call(:come_back).fetch('has_cut')

  private

  def call(name, **arguments)
    @pipe.puts(JSON.generate(call: name, **arguments))
    JSON.parse(@pipe.readline)
  end
end
