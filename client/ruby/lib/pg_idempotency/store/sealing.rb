# The format of sealed rows, and the secrets that seal them. PostgreSQL never sees a secret. Every
# library reads the rows of every other, so the format is frozen. See docs/formats.md.
require 'active_support/core_ext/object/blank'
require 'concurrent'
require 'json'
require 'openssl'
require 'securerandom'
require 'zlib'

class PgIdempotency
  module Sealing
    # Begins each label. It is not UTF-8, so PostgreSQL keeps the bytes.
    MARKER = "\xFFIKS".b.freeze
    LABEL_SIZE = 8

    # The facts that a sealed value is bound to, so that a copy is useless in any other row.
    # fingerprint is the one that idempotency_open got.
    Row = Struct.new(:owner, :fingerprint, :status, :step, keyword_init: true)

    # The plaintext of a row. headers are pairs of a name in lowercase and the bytes of a value.
    Content = Struct.new(:headers, :body)

    # Converts between a Content and its bytes.
    module Plaintext
      PLAIN = 'p'.freeze
      DEFLATED = 'z'.freeze
      DEFLATE_FROM = 512
      RAW_DEFLATE = -Zlib::MAX_WBITS

      module_function

      # Returns the bytes in two parts, which saves a copy of the body. PostgreSQL cannot compress a
      # ciphertext, so we compress the body first.
      def parts_of(content)
        deflated = deflate(content.body) if content.body.bytesize >= DEFLATE_FROM
        is_shorter = deflated && deflated.bytesize < content.body.bytesize
        line = JSON.generate(content.headers.map { |pair| pair.map { |bytes| text_of(bytes) } })
        is_shorter ? ["#{DEFLATED}#{line}\n", deflated] : ["#{PLAIN}#{line}\n", content.body]
      end

      # Returns nil if the bytes are not in this format.
      def content_of(bytes)
        head, _, body = bytes.partition("\n")
        return unless head.start_with?(PLAIN, DEFLATED)

        headers = JSON.parse(head[1..]).map { |name, text| [name, bytes_of(text)] }
        Content.new(headers, head.start_with?(DEFLATED) ? inflate(body) : body)
      rescue JSON::ParserError, Zlib::Error
        nil
      end

      # JSON has one character for each byte of a header.
      def text_of(bytes) = bytes.encode(Encoding::UTF_8, Encoding::ISO_8859_1)
      def bytes_of(text) = text.encode(Encoding::ISO_8859_1, undef: :replace).b

      def deflate(body)
        stream = Zlib::Deflate.new(Zlib::BEST_SPEED, RAW_DEFLATE)
        stream.deflate(body, Zlib::FINISH)
      ensure
        stream&.close
      end

      def inflate(deflated)
        stream = Zlib::Inflate.new(RAW_DEFLATE)
        stream.inflate(deflated) << stream.finish
      ensure
        stream&.close
      end
    end

    # One secret. Its label begins all that it makes, and so tells which secret a row needs.
    class Secret
      SALT = 'pg_idempotency 1'.freeze
      FINGERPRINT_SIZE = 32
      NONCE_SIZE = 12
      TAG_SIZE = 16
      CIPHERTEXT = (LABEL_SIZE + NONCE_SIZE)...-TAG_SIZE

      attr_reader :label

      def initialize(value)
        # A copy of an HMAC costs less than a new one.
        @hmac = OpenSSL::HMAC.new(OpenSSL::HMAC.digest('SHA256', SALT, value), 'SHA256')
        @label = (MARKER + derive('id'))[0, LABEL_SIZE].freeze
      end

      # Keys the hash of a request, so that nobody can test guesses of a password against it.
      def fingerprint(owner, plain_hash)
        (label + derive('fingerprint', owner, plain_hash))[0, FINGERPRINT_SIZE].unpack1('H*')
      end

      def seal(row, content)
        nonce = SecureRandom.bytes(NONCE_SIZE)
        cipher = cipher_for(:encrypt, row, nonce)
        sealed = label + nonce
        Plaintext.parts_of(content).each { |part| sealed << cipher.update(part) unless part.empty? }
        sealed << cipher.final << cipher.auth_tag(TAG_SIZE)
      end

      # Returns the Content, or nil if the value has been changed or belongs to another row.
      def unseal(row, sealed)
        ciphertext = sealed.byteslice(CIPHERTEXT)
        return if ciphertext.nil? || ciphertext.empty?

        cipher = cipher_for(:decrypt, row, sealed.byteslice(LABEL_SIZE, NONCE_SIZE))
        cipher.auth_tag = sealed.byteslice(-TAG_SIZE, TAG_SIZE)
        Plaintext.content_of(cipher.update(ciphertext) << cipher.final)
      rescue OpenSSL::Cipher::CipherError
        nil
      end

      def inspect = "#<#{self.class} #{label.unpack1('H*')}>"

      private

      def cipher_for(direction, row, nonce)
        cipher = OpenSSL::Cipher.new('aes-256-gcm').public_send(direction)
        cipher.key = key_of(row)
        cipher.iv = nonce
        cipher.auth_data = label + format('%03d', row.status)
        cipher
      end

      # Each row has its own key, which keeps random nonces far from the limit of GCM.
      def key_of(row)
        return derive('response', row.owner, row.fingerprint) unless row.step

        derive('step', row.owner, row.fingerprint, row.step)
      end

      # The first block of HKDF-Expand (RFC 5869). The constructor has done HKDF-Extract.
      def derive(*parts) = @hmac.dup.update("#{parts.map(&:b).join("\0")}\1").digest
    end

    # Finds the secrets of an application: our option or else the variable, then that of Rails. It
    # looks for them in each request, because an application may load its settings late.
    class Secrets
      VARIABLE = 'IDEMPOTENCY_SECRET'.freeze
      SIZE_MIN = 32
      HOW_TO_SET = 'A request with an Idempotency-Key needs a secret, which encrypts its stored ' \
                   'response, but there is none, or one of those that you gave us is shorter ' \
                   'than 32 bytes. Set the environment variable IDEMPOTENCY_SECRET, the option ' \
                   'secret, or the secret_key_base of Rails. Every process needs the same, ' \
                   'lasting value. Make one with: openssl rand -hex 32'.freeze

      def initialize(option)
        @option = option
        @known = Concurrent::Map.new
      end

      # The first secret seals new keys. The list is empty if one of our own is too short.
      def find
        own = own_values
        return [] if too_short?(own)

        [*own, *secret_key_base].map { |value| @known.fetch_or_store(value) { Secret.new(value) } }
      end

      # Whether the start can already tell that keys will fail. It leaves secret_key_base alone,
      # because a build may lack it, and because Rails serves no request without it.
      def missing?
        own = own_values
        too_short?(own) || (own.empty? && rails.nil?)
      end

      def inspect = "#<#{self.class}>"

      private

      def own_values = entries_of(@option).presence || entries_of(ENV.fetch(VARIABLE, nil))
      def entries_of(text) = text.to_s.b.split(',').map(&:strip).reject(&:empty?)
      def too_short?(values) = values.any? { |value| value.bytesize < SIZE_MIN }
      def rails = (::Rails.application if defined?(::Rails.application))

      def secret_key_base
        rails&.secret_key_base.presence
      rescue ArgumentError # it is not set
        nil
      end
    end
  end
end
