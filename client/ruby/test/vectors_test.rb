# The rules that each library copies, against the files in tests/vectors.
require_relative 'test_helper'

class VectorsTest < RequestTest
  def test_derived_keys
    assert_vectors('keys', 'derived', 'key') do |vector|
      Internal::Keys.derived(*vector['parts'])
    end
  end

  def test_the_ids_of_users
    assert_vectors('keys', 'users', 'user') { |vector| Internal::Keys.user(vector['id']) }
  end

  def test_the_principals_of_users
    assert_vectors('keys', 'users', 'principal') do |vector|
      post(user: vector['id'], app: rack_app(tenant: ->(_env) { vector['tenant'] }))
      observe('DELETE FROM idempotency_keys RETURNING principal_id').first
    end
  end

  def test_the_owners_of_sealed_rows
    assert_vectors('keys', 'users', 'principal') do |vector|
      Internal::Keys.owner(user: vector['user'], tenant: vector['tenant'])
    end
  end

  def test_the_ids_of_guests
    assert_vectors('keys', 'guests', 'user') do |vector|
      app = rack_app(guest: ->(_env) { vector['id'] })
      logging_statements { post(user: nil, app: app) }[/"user": ?"(.*?)"/, 1]
    end
  end

  def test_the_keys_in_headers
    assert_vectors('keys', 'headers', 'key') do |vector|
      Internal::Keys.passable(vector['header'].encode('ISO-8859-1'))
    end
  end

  def test_local_settings
    assert_vectors('local_state', 'settings', 'local') do |vector|
      Internal::SqlText.settings(vector['sql']).select(&:local).map(&:name)
    end
  end

  def test_statements_that_only_set
    assert_vectors('local_state', 'settings', 'only_sets') do |vector|
      Internal::SqlText.only_sets?(vector['sql'])
    end
  end

  def test_advisory_locks
    vectors('local_state', 'locks').each do |vector|
      locks = Internal::AdvisoryLocks.new
      locks.see(vector['sql'])
      assert_equal vector['takes'] || vector['releases'], locks.changed?, vector['name']
    end
  end

  def test_problems
    vectors('responses', 'problems').each do |vector|
      next if vector['code'] == 'outcome_unknown' # the gem leaves a request without a key alone

      status, headers, body = Internal::Response.problem(vector['code'].to_sym, 'id').to_a
      assert_equal vector.values_at('status', 'retry_after'), [status, headers['Retry-After']]
      assert_equal vector.slice('code', 'status', 'title'),
                   JSON.parse(body.first).slice('code', 'status', 'title')
    end
  end

  def test_pages
    assert_vectors('responses', 'pages', 'heading') do |vector|
      Internal::Form.page(vector['code'])&.slice(%r{<h1>(.*)</h1>}, 1)
    end
  end

  def test_secrets
    vectors('responses', 'secrets').each do |vector|
      response = Internal::Response.new(201, vector['headers'], vector['body'])
      response.secret = true
      facts = response.facts('POST /orders')
      passed = [facts[:headers].transform_keys(&:downcase), facts[:resource_id], response.storable?]
      assert_equal [vector['passed_headers'], vector['resource_id'], false], passed, vector['name']
    end
  end

  def test_text_in_the_log
    vectors('log_text', 'texts').each do |vector|
      line = Internal::Log.printable(vector['text'])
      vector['kept'].each { |text| assert_includes line, text, vector['name'] }
      vector['escaped'].each { |text| refute_includes line, text, vector['name'] }
    end
  end

  def test_temporary_errors
    assert_vectors('temporary_errors', 'errors', 'temporary') do |vector|
      Internal::OwnCommits::Attempt::TEMPORARY.match?(vector['sqlstate'])
    end
  end

  private

  def vectors(file, list)
    JSON.parse(File.read(File.join(Server::ROOT, "tests/vectors/#{file}.json"))).fetch(list)
  end

  # The block computes this member of a vector.
  def assert_vectors(file, list, member)
    vectors(file, list).each do |vector|
      assert_equal [vector.fetch(member)], [yield(vector)], vector.inspect
    end
  end
end
