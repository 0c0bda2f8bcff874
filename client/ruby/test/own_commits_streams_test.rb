# Own commits with bodies that are streams, or too long to store.
require_relative 'support/own_commits'

class OwnCommitsStreamsTest < OwnCommitsCase
  EVENTS = { 'content-type' => 'text/event-stream' }.freeze
  TEXT = { 'content-type' => 'text/plain' }.freeze
  MEGABYTE = 'x' * (1024**2)

  def test_each_part_reaches_the_client_at_once_and_a_retry_gets_all
    trace = []
    body = respond(EVENTS) do |parts|
      %w[one two].each { |part| (trace << :made) && (parts << part) }
    end
    body.each { |part| trace << part }
    assert_equal [[:made, 'one', :made, 'two'], 'onetwo'], [trace, replay]
  end

  def test_a_stream_runs_to_its_end_after_a_hang_up
    body = respond(EVENTS) do |parts|
      (parts << 'one') && Item.create!(name: 'a') && (parts << 'two')
    end
    assert_raises(Errno::EPIPE) { body.each { |_part| raise Errno::EPIPE } } # rubocop:disable Lint/UnreachableLoop
    body.close
    assert_equal ['onetwo', %w[a]], [replay, items]
  end

  def test_a_stream_that_is_closed_unread_runs_too
    respond(EVENTS) { |parts| parts << 'one' }.close
    assert_equal 'one', replay
  end

  def test_an_endless_stream_stops_after_a_hang_up
    respond(EVENTS) { |parts| Item.create!(name: 'a') && loop { parts << MEGABYTE } }.close
    assert_equal 'response_not_kept', JSON.parse(replay)['code']
  end

  def test_a_stream_that_breaks_off_after_a_write_is_not_repeated
    body = respond(EVENTS) do |parts|
      Item.create!(name: 'a') && (parts << 'one') && raise(IndexError)
    end
    assert_raises(IndexError) { body.each(&:itself) }
    assert_equal ['response_not_kept', 200], JSON.parse(replay).values_at('code', 'first_status')
  end

  def test_each_without_a_block_is_an_enumerator
    assert_equal [%w[one], 'one'], [respond(EVENTS) { |parts| parts << 'one' }.each.to_a, replay]
  end

  def test_json_waits_for_the_close
    body = respond({ 'content-type' => 'application/json' }) do |parts|
      parts << '{"b":1,' << '"a":2}'
    end
    assert_equal replay, body.join
  end

  def test_a_body_without_each_is_stored
    parts = []
    call([200, TEXT.dup,
          ->(stream) { (stream << 'one').write('two') && stream.close }]).each do |part|
      parts << part
    end
    assert_equal [%w[one two], 'onetwo'], [parts, replay]
  end

  def test_too_long_a_response_reaches_the_first_client
    body = call([200, TEXT.dup, [MEGABYTE] * 65]) { Item.create!(name: 'a') }
    assert_equal [65 * MEGABYTE.size, 'response_not_kept'],
                 [body.sum(&:bytesize), JSON.parse(replay)['code']]
  end

  private

  def respond(headers, &parts) = call([200, headers.dup, Enumerator.new(&parts)])
  def replay = call(nil).join

  # Returns the body.
  def call(response, &work)
    handler = ->(_env) { response.tap { work&.call } }
    app = PgIdempotency.new(handler, principal: ->(_env) { 42 }, atomic: false)
    app.call({ 'REQUEST_METHOD' => 'POST', 'PATH_INFO' => '/own', 'HTTP_IDEMPOTENCY_KEY' => @key })
       .last
  end
end
