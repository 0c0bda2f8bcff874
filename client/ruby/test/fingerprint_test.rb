# The fingerprint agrees with the vectors, and on random requests with the tool in C++.
$LOAD_PATH.unshift(File.expand_path('../lib', __dir__))
require 'json'
require 'minitest/autorun'
require 'pg_idempotency/fingerprint/fingerprint'
require 'shellwords'
require 'stringio'
require_relative 'support/internal'
require_relative 'support/random_requests'
require_relative 'support/reporter'
require_relative 'support/server'
require_relative 'support/size'

class FingerprintTest < Minitest::Test
  TOOL = File.expand_path("#{ENV.fetch('BUILD', 'build')}/idempotency-fingerprint", Server::ROOT)

  # Gives one byte at a time, so each delimiter lies between two chunks.
  class Trickle < StringIO
    def read(length = nil) = super(length && 1)
  end

  def test_the_vectors_of_json
    vectors('fingerprint.json').each do |vector|
      covered = covered('application/json', bytes(vector['body']))
      assert_equal bytes(vector['canonical'] || vector['body']), rounded(covered), vector['name']
      assert_equal vector['sha256'], fingerprint(vector['method'], vector['path'], covered)
    end
  end

  [StringIO, Trickle].each do |stream|
    define_method("test_the_vectors_of_requests_from_a_#{stream.name[/\w+\z/].downcase}") do
      vectors('requests.json').each do |vector|
        covered = covered(vector['content_type'], bytes(vector['body']), vector['ignore'], stream)
        assert_equal bytes(vector['covered']), rounded(covered), vector['name']
        assert_equal vector['sha256'], fingerprint(vector['method'], vector['target'], covered)
      end
    end
  end

  def test_a_pointer_that_is_not_valid_is_an_error
    ['', 'a', '/a/*', '/a~2'].each do |pointer|
      assert_raises(ArgumentError) { covered('application/json', '{}', [pointer]) }
    end
  end

  def test_the_deepest_document_fits_into_a_thread
    document = "#{'{"a": ' * 1000}1#{'}' * 1000}"
    assert_equal document.delete(' '), Thread.new { covered('application/json', document) }.value
  end

  # Most of the time for a long document goes into objects,
  # and their number is the same on each machine.
  def test_values_that_are_canonical_already_take_few_objects
    { '1' => 0.1, '-12.5' => 0.1, '"a\n"' => 0.1,
      '{"b": 1, "a": 2.5}' => 15 }.each do |element, objects_max|
      document = "[#{Array.new(2000, element).join(',')}]"
      before = GC.stat(:total_allocated_objects)
      covered('application/json', document)
      assert_operator GC.stat(:total_allocated_objects) - before, :<, 2000 * objects_max, element
    end
  end

  def test_random_requests_agree_with_the_tool
    generator = RandomRequests.new(Integer(ENV.fetch('RANDOM_SEED', 1)))
    requests = Array.new(Integer(ENV.fetch('RANDOM_REQUESTS', Size.of(100, full: 300)))) do
      generator.next
    end
    requests.zip(ask_tool(requests)) do |request, expected|
      covered = covered(request.content_type, request.body, request.ignore)
      assert_equal expected, fingerprint('POST', request.target, covered), request.inspect
    end
  end

  def test_a_long_boundary_splits_a_text_as_a_short_one_would
    random = Random.new(1)
    200.times do
      unit, last = Array.new(2) { Array.new(random.rand(1..4)) { 'ab'[random.rand(2)] }.join }
      delimiter = (unit * 251) + last
      text = Array.new(10) { [delimiter, unit * 100, last].sample(random: random) }.join
      assert_equal text.split(delimiter, -1), Internal::Delimiter.new(delimiter).split(text)
    end
  end

  # A search that starts over after each mismatch takes a minute here.
  def test_a_long_boundary_is_found_in_linear_time
    body = '-' * 4_000_000
    began = Process.clock_gettime(Process::CLOCK_PROCESS_CPUTIME_ID)
    assert body == covered("multipart/mixed; boundary=#{'-' * 1_000_000}x", body)
    assert_operator Process.clock_gettime(Process::CLOCK_PROCESS_CPUTIME_ID) - began, :<, 15
  end

  private

  def vectors(name) = JSON.parse(File.read(File.join(Server::ROOT, 'tests/vectors', name)))
  def bytes(digits) = [digits].pack('H*')
  def rounded(covered) = covered.is_a?(Internal::LongNumbers::Covered) ? covered.rounded : covered
  def fingerprint(...) = Internal::Fingerprint.of(...)

  def covered(type, body, ignore = [], stream = StringIO)
    Internal::Body.new(type, -> { stream.new(body) }, ignored_fields: ignore).covered
  end

  # One shell starts the tool for all of them, because a fork of this process is expensive.
  def ask_tool(requests)
    Dir.mktmpdir do |folder|
      commands = requests.each_with_index.map do |request, number|
        File.binwrite(File.join(folder, number.to_s), request.body)
        "#{command_for(request).map(&:b).shelljoin} <#{number}"
      end
      File.binwrite(File.join(folder, 'script'), commands.join("\n"))
      Server.run('sh', '-e', 'script', chdir: folder).scan(/\h{64}/)
    end
  end

  def command_for(request)
    [TOOL, 'POST', request.target, "--content-type=#{request.content_type}",
     *request.ignore.map { |pointer| "--ignore=#{pointer}" }]
  end
end
