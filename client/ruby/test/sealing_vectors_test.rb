# The gem seals rows as tests/vectors/sealing.json says, so that every library can read them.
require 'minitest/mock'
require_relative 'test_helper'

class SealingVectorsTest < Minitest::Test
  VECTORS = JSON.parse(File.read(File.join(Server::ROOT, 'tests/vectors/sealing.json')))
  Sealing = Internal::Sealing

  def test_fingerprints
    VECTORS['rows'].each do |vector|
      assert_equal vector['keyed'], secret_of(vector).fingerprint(vector['owner'], vector['hash'])
    end
  end

  def test_rows_are_sealed_to_the_same_bytes
    VECTORS['rows'].reject { |vector| vector['only_open'] }.each do |vector|
      sealed = SecureRandom.stub(:bytes, bytes_of(vector['nonce'])) do
        secret_of(vector).seal(row_of(vector), content_of(vector))
      end
      assert_equal vector['sealed'], sealed.unpack1('H*'), vector['name']
    end
  end

  def test_rows_are_unsealed
    VECTORS['rows'].each do |vector|
      content = secret_of(vector).unseal(row_of(vector), bytes_of(vector['sealed']))
      assert_equal content_of(vector), content, vector['name']
    end
  end

  def test_a_long_body_is_deflated
    vector = VECTORS['rows'].find { |row| row['only_open'] }
    sealed = secret_of(vector).seal(row_of(vector), content_of(vector))
    assert_operator sealed.bytesize, :<, vector['body'].bytesize
    assert_equal content_of(vector), secret_of(vector).unseal(row_of(vector), sealed)
  end

  def test_a_value_is_useless_in_another_row
    vector = VECTORS['rows'].first
    { 'owner' => 'other', 'fingerprint' => '0' * 64, 'status' => 200, 'step' => '' }.each do |pair|
      row = row_of(vector.merge([pair].to_h))
      assert_nil secret_of(vector).unseal(row, bytes_of(vector['sealed'])), pair.first
    end
  end

  def test_a_shortened_value_is_unreadable
    vector = VECTORS['rows'].first
    sealed = bytes_of(vector['sealed'])
    sealed.size.times do |size|
      assert_nil secret_of(vector).unseal(row_of(vector), sealed[0, size])
    end
  end

  def test_lists_of_secrets
    variable = ENV.delete('IDEMPOTENCY_SECRET')
    VECTORS['secrets'].each do |vector|
      values = vector['secrets'] ? [*vector['secrets'], Rails.application.secret_key_base] : []
      assert_equal values.map { |value| Sealing::Secret.new(value).label },
                   Sealing::Secrets.new(vector['text']).find.map(&:label), vector['text']
    end
  ensure
    ENV['IDEMPOTENCY_SECRET'] = variable
  end

  def test_the_stand_ins_of_content_types
    VECTORS['content_types'].each do |vector|
      facts = response(201, 'Content-Type' => vector['value'], 'Location' => '/7').facts('POST /')
      assert_equal({ 'Content-Type' => vector['stand_in'] }, facts[:headers], vector['value'])
    end
  end

  def test_the_stand_ins_of_locations
    VECTORS['locations'].each do |vector|
      facts = response(307, 'Location' => vector['value']).facts(vector['action'])
      assert_equal vector['stand_in'], facts[:headers]['Location'], vector.inspect
    end
  end

  def test_the_headers_that_are_sealed
    names = VECTORS['omitted_headers'] + VECTORS['kept_headers']
    headers, = response(201, names.to_h { |name| [name.upcase, 'a'] }).replayed_parts
    assert_equal VECTORS['kept_headers'], headers.map(&:first)
  end

  private

  def bytes_of(hex) = [hex].pack('H*')
  def secret_of(vector) = Sealing::Secret.new(vector['secret'])
  def response(status, headers) = Internal::Response.new(status, headers, 'a body')

  def row_of(vector)
    Sealing::Row.new(**vector.slice('owner', 'fingerprint', 'status', 'step').symbolize_keys)
  end

  def content_of(vector)
    headers = vector['headers'].map { |name, value| [name, value.encode('ISO-8859-1').b] }
    Sealing::Content.new(headers, vector['body'].b)
  end
end
