# Converts keys and ids for the SQL functions. tests/vectors/keys.json has the same rules.
require 'digest'
require 'securerandom'

class PgIdempotency
  module Keys
    LONGEST_HEADER = 1024
    UUID = /\A\h{8}(-\h{4}){3}-\h{12}\z/
    MEMORY_ADDRESS = /#<.*:0x\h+/

    module_function

    # The same as idempotency_key(...) in SQL.
    def derived(*parts)
      text = parts.map { |part| "#{part.bytesize}:#{part}".b }.join
      digest = Digest::SHA256.digest(text).bytes.first(16)
      digest[6] = (digest[6] & 0x0F) | 0x80 # version 8 (RFC 9562 section 5.8)
      digest[8] = (digest[8] & 0x3F) | 0x80
      digest.pack('C*').unpack('H8H4H4H4H12').join('-')
    end

    # The id of a user for idempotency_open. If the id is empty, or is not text that PostgreSQL's
    # JSON can hold, we derive the principal's UUID here.
    def user(user_id)
      text = user_id.to_s.dup.force_encoding(Encoding::UTF_8)
      is_passable = text.valid_encoding? && !text.empty? && !text.include?("\0")
      is_passable ? text : derived('user', text)
    end

    # The id of a guest can be a credential, so the server gets only its hash.
    def guest(guest_id) = Digest::SHA256.hexdigest(guest_id)

    # The principal, as PostgreSQL derives it from these members of idempotency_open. Guests share a
    # principal, so we add their own id.
    def owner(user:, tenant: nil, guest: false)
      return derived('guests', *tenant) + user if guest
      return derived('user', *tenant, user) unless UUID.match?(user)

      tenant ? derived('user', tenant, user.downcase) : user.downcase
    end

    # JSON in PostgreSQL cannot hold NUL or arbitrary bytes, so NUL and bytes above ASCII become the
    # replacement character. A key that is far too long is cut off. The server refuses both.
    def passable(key)
      start = key.b.byteslice(0, LONGEST_HEADER + 1)
      start.gsub(/[^\x01-\x7f]/n, "\uFFFD".b).force_encoding(Encoding::UTF_8)
    end

    # Whether the text of a value stays the same for one user, and differs between users. The
    # default text of a record does not, because it is the record's address in memory.
    def identifies?(user_id)
      user_id.is_a?(String) || (user_id != true && !MEMORY_ADDRESS.match?(user_id.to_s.b))
    end

    # Whether the text of a value is the default one of a Hash, a Struct or a Data, which changes
    # with each field.
    def lists_fields?(user_id) = !user_id.is_a?(String) && user_id.to_s.b.start_with?('{', '#<')

    # A random UUID of version 7, which every setting of idempotency.key_format accepts.
    def random
      time = format('%012x', (Time.now.to_f * 1000).to_i)
      "#{time[0, 8]}-#{time[8, 4]}-7#{SecureRandom.uuid[15..]}"
    end
  end
end
