# The option max_body_values. The conformance program tests each limit with the shared vectors.
require_relative 'test_helper'

class BodyLimitsTest < RequestTest
  FORM = 'application/x-www-form-urlencoded'.freeze
  UPLOAD = 'multipart/form-data; boundary=x'.freeze

  def test_the_option_has_to_be_a_positive_integer
    [0, -1, 1.5, 10.0, '10', nil, true].each do |value|
      error = assert_raises(ArgumentError) { rack_app(max_body_values: value) }
      assert_equal 'max_body_values has to be a positive integer', error.message
    end
  end

  def test_the_log_names_the_limit_and_the_option_once
    app = rack_app(max_body_values: 100, routes: { '/items' => { ignored_fields: ['/at'] } })
    env = { input: 'a&' * 11, 'CONTENT_TYPE' => FORM }
    2.times { assert_equal 413, post(key: new_key, app: app, env: env).status }
    assert_equal 1, log.scan(%r{POST /items .* 10 form fields.* max_body_values}).size, log
  end

  def test_by_default_a_body_with_more_than_100_000_values_is_compared_as_bytes
    { 100_000 => 201, 100_001 => 422 }.each do |count, status|
      key = new_key
      list = JSON.generate([0] * count)
      statuses = [list, list, " #{list}"].map do |body|
        post(key: key, app: rack_app, env: { input: body }).status
      end
      assert_equal [201, 201, status], statuses
    end
  end

  def test_long_tokens_and_deep_nesting_need_little_memory
    assert_empty Server.run(RbConfig.ruby, File.join(__dir__, 'support/long_tokens.rb'))
  end

  def test_generated_json_passes_at_its_count_and_is_refused_below
    random = Random.new(1)
    200.times do
      text = JSON.generate([0, random_value(random, 4)])
      count = text.gsub(/"(?:\\.|[^"])*"/, '').count('[{,:')
      assert_equal covered(text, 3_000_000), covered(text, count)
      assert_equal "#{text}\n#{text}".b, covered("#{text}\n#{text}", count)
      assert_raises(Internal::TooLarge, text) { covered(text, count - 1) }
    end
  end

  def test_a_form_beyond_a_limit_is_protected_only_if_it_has_a_key
    { "idempotency_key=&idempotency_key=#{new_key}" => true, 'idempotency_key=' => false,
      'a=idempotency_key' => false }.each do |last, is_replay|
      app = rack_app(max_body_values: 100)
      responses = Array.new(2) do
        post(key: nil, app: app, env: { 'CONTENT_TYPE' => FORM, input: "#{'a&' * 10}#{last}" })
      end
      assert_equal [201, 201], responses.map(&:status), last
      assert_equal is_replay, responses.last['Idempotent-Replay'] == 'true', last
    end
  end

  def test_an_upload_beyond_a_limit_is_refused_only_if_it_has_a_key
    beginnings = [part('name=a', '') * 10, part('name=a', 'a' * 3000)]
    endings = { part('name="idempotency_key"', 'k') => 413,
                part("a=#{'a' * 70_000}; NAME = idempotency_key ", 'k') => 413,
                part('name="idempotency_key"', '') => 201,
                part('name="a"; filename="; name=idempotency_key;"', 'k') => 201,
                part('name="about_idempotency_key"', 'idempotency_key') => 201 }
    beginnings.product(endings.to_a) do |first, (last, status)|
      assert_equal status, status_of(UPLOAD, "#{first}#{last}--x--", key: nil), last[-50..]
    end
  end

  private

  def part(parameters, content)
    "--x\r\nContent-Disposition: form-data; #{parameters}\r\n\r\n#{content}\r\n"
  end

  def status_of(type, body, key: new_key)
    app = rack_app(max_body_values: 100)
    post(key: key, app: app, env: { 'CONTENT_TYPE' => type, input: body.b }).status
  end

  def covered(text, max_body_values)
    limits = Internal::BodyLimits.new(max_body_values)
    Internal::Body.new('text/plain', -> { StringIO.new(text) }, limits: limits).covered
  end

  def random_text(random) = '[]{},:"\\aé'.chars.sample(random.rand(5), random: random).join

  def random_value(random, depth)
    return random_text(random) if random.rand(depth + 1).zero?

    values = Array.new(random.rand(4)) { random_value(random, depth - 1) }
    random.rand(2).zero? ? values : values.to_h { |value| [random_text(random), value] }
  end
end
