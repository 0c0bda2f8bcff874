# The values that the option principal can return.
require_relative 'test_helper'

class PrincipalsTest < RequestTest
  UUID = '01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa'.freeze
  Id = Struct.new(:text) { alias_method :to_s, :text }

  {
    a_number: [7, '7'],
    a_text: %w[ada ada],
    a_symbol: [:ada, 'ada'],
    a_pair: [[1, 2], '[1, 2]'],
    an_object_with_a_text: [Id.new('ada'), 'ada']
  }.each do |name, (user, text)|
    define_method("test_#{name}_keeps_its_principal") do
      post(user: user) { add('a') }
      assert_equal observe("SELECT idempotency_key('user', '#{text}')"), principals
    end
  end

  def test_an_object_with_a_uuid_is_that_principal
    post(user: Id.new(UUID.upcase)) { add('a') }
    assert_equal [UUID], principals
  end

  {
    a_record: -> { Item.new(id: 7) },
    an_object: -> { Object.new },
    a_list_with_an_object: -> { [7, Object.new] },
    a_boolean: -> { true }
  }.each do |name, user|
    define_method("test_#{name}_is_an_error_before_the_handler_runs") do
      has_run = false
      response = post(user: user.call) { has_run = true }
      assert_equal [500, false], [response.status, has_run]
      assert_match(%r{POST /items: principal returned .* Return the id}, log)
    end
  end

  def test_records_with_a_text_keep_their_principal_and_get_one_warning
    [Item, Class.new(Item)].each do |model|
      post(user: model.new(id: 7).tap { |record| def record.to_s = id.to_s })
    end
    assert_equal observe("SELECT idempotency_key('user', '7')"), principals.uniq
    assert_equal 1, log.scan(/share their keys.*prefix/).size
  end

  def test_false_means_no_user
    assert_outcome 201, %w[a], post(user: false) { add('a') }
    assert_empty stored_keys
  end

  def test_a_role_with_only_insert_creates_principals
    OBSERVER.exec(<<~SQL)
      CREATE ROLE inserter IN ROLE idempotency_app;
      GRANT INSERT ON principals TO inserter
    SQL
    Item.connection.execute('SET ROLE inserter')
    assert_equal 201, post(user: 'a new user', app: rack_app).status
  ensure
    Item.connection_pool.disconnect!
  end

  def test_a_user_gets_a_principal_and_each_attempt_the_same_key_for_another_service
    OBSERVER.exec('DELETE FROM principals')
    key = new_key
    runs = []
    first, retried = [key, %("#{key.upcase}")].map do |header|
      post(key: header) do
        runs << request.idempotency.key('charge')
        render json: { id: SecureRandom.uuid, name: add('a').name }, status: :created
      end
    end
    assert_equal observe("SELECT idempotency_key(idempotency_key('user', '42')::text, '#{key}', 'charge')"), runs
    assert_equal [first.body, 'true', %w[a]], [retried.body, retried['Idempotent-Replay'], items]
    setting = post { render plain: sql("SELECT current_setting('app.principal')").getvalue(0, 0) }
    assert_equal observe("SELECT idempotency_key('user', '42')"), [setting.body]
  end

  def test_without_create_principals_an_unknown_user_is_unauthorized
    assert_outcome 401, [], post(user: 43, app: routes_with(create_principals: false)) { add('a') }
  end

  private

  def principals = observe('SELECT principal_id FROM idempotency_keys')
end
