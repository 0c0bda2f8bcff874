# Keeps the hash and the responses of one request from PostgreSQL, and unseals its replays.
require 'pg_idempotency/base/errors'
require 'pg_idempotency/base/keys'
require 'pg_idempotency/http/header_text'
require 'pg_idempotency/http/response'
require 'pg_idempotency/store/sealing'
require 'pg_idempotency/store/store'

class PgIdempotency
  # A request, with the secret and the fingerprint that all its steps and attempts share.
  class SealedRequest
    ADOPTIONS_MAX = 2 # in one call of open
    NO_FINGERPRINT = ('0' * 64).freeze
    STEP_STATUS = 200
    IN_PROGRESS = '{"code":"request_in_progress"}'.freeze
    UNKNOWN_LABEL = 'refused a retry, because its key was stored under a secret that this ' \
                    'process lacks (label %s). Give every process the same IDEMPOTENCY_SECRET, ' \
                    'and keep an old secret in that list until its keys have expired.'.freeze
    UNREADABLE = 'refused a retry, because its stored response cannot be opened (label %s). ' \
                 'Either its secret is missing from IDEMPOTENCY_SECRET, or somebody has changed ' \
                 'or copied the row.'.freeze

    # The members for idempotency_open, without the fingerprints.
    attr_reader :members

    # members has the plain hashes in the member hashes, the current one first. Its older_hashes
    # computes those that only a plain row can have. Raises Refused if there is no secret.
    def initialize(members, secrets, store, log)
      @members = members.except(:hashes, :older_hashes)
      @hashes, @older_hashes = members.fetch_values(:hashes, :older_hashes)
      @store = store
      @log = log
      @owner = Keys.owner(**members.slice(:user, :tenant, :guest))
      @secrets = secrets.find
      @secret = @secrets.first
      @fingerprints = @secret ? keyed_with(@secret) : fingerprints_without_secret
    end

    # Yields the members for idempotency_open, and whether an earlier call has refused them. The
    # block returns the Reply. It runs again if the key has another of our secrets.
    def open(step: nil, attempt: nil)
      reply = yield members_for(step, attempt), false
      ADOPTIONS_MAX.times do
        break unless reply.stored_fingerprint && adopt(reply.stored_fingerprint)

        reply = yield members_for(step, attempt), true
      end
      unsealed(reply, step: (step if reply.next == 'skip'))
    end

    # Replaces a sealed body with its content, or the whole reply with a 409. Other bodies are
    # refusals, responses that an operator has given, or of an older format.
    def unsealed(reply, step: nil)
      return reply unless %w[send skip].include?(reply.next)

      label = reply.body.to_s.byteslice(0, Sealing::LABEL_SIZE).b
      unless label.start_with?(Sealing::MARKER)
        @log.error(format(UNREADABLE, 'unknown')) if reply.other_secret? && reply.claim.nil?
        return reply
      end

      content = content_of(reply, label, step)
      content ? replay_of(content, reply) : refuse_unreadable(label)
    end

    # The arguments response and body of idempotency_close. We seal even a response that will not be
    # stored, because PostgreSQL can log statements.
    def arguments_for(response)
      facts = response.facts(members[:action])
      return [facts, nil] unless response.storable?
      return [facts, IN_PROGRESS] if response.in_progress? # PostgreSQL must not store that

      content = Sealing::Content.new(*response.replayed_parts)
      [facts.merge(size: content.body.bytesize), @secret.seal(row(response.status), content)]
    end

    def arguments_for_step(name, json)
      [{ size: json.bytesize },
       @secret.seal(row(STEP_STATUS, name), Sealing::Content.new([], json))]
    end

    # Exceptions print `inspect`, so leave out the plain hashes.
    def inspect = "#<#{self.class}>"

    private

    # Without a key, PostgreSQL only has to send its 400.
    def fingerprints_without_secret
      return [NO_FINGERPRINT] if members[:key].to_s.empty? && members[:form_keys].nil?

      @log.error(Sealing::Secrets::HOW_TO_SET)
      raise Refused, Sealing::Secrets::HOW_TO_SET
    end

    def members_for(step, attempt)
      current, *older = @fingerprints
      members.merge(sealed: true, fingerprint: current, older_fingerprints: older.presence,
                    step: step, attempt: attempt).compact
    end

    def keyed_with(secret) = @hashes.map { |plain_hash| secret.fingerprint(@owner, plain_hash) }
    def secret_with(label) = @secrets.find { |secret| secret.label == label }

    def row(status, step = nil, fingerprint = @fingerprints.first)
      Sealing::Row.new(owner: @owner, fingerprint: fingerprint, status: status, step: step)
    end

    # Continues under the secret of a stored fingerprint, and returns false if we lack that secret.
    # A plain hash goes to PostgreSQL only here, for a key whose row has a plain hash already.
    def adopt(stored)
      label = [stored].pack('H*')[0, Sealing::LABEL_SIZE]
      is_keyed = label.start_with?(Sealing::MARKER)
      secret = is_keyed ? secret_with(label) : @secrets.first
      unless secret
        @log.error(format(UNKNOWN_LABEL, label.unpack1('H*')))
        return false
      end

      candidates = is_keyed ? keyed_with(secret) : @hashes
      is_known = candidates.include?(stored) || (!is_keyed && @older_hashes.call.include?(stored))
      @secret = secret
      @fingerprints = [is_known ? stored : candidates.first]
      true
    end

    # The reply does not say which of our fingerprints the row has, so we try each.
    def content_of(reply, label, step)
      secret = secret_with(label) or return
      rows = @fingerprints.map { |fingerprint| row(reply.status, step, fingerprint) }
      rows.lazy.filter_map { |candidate| secret.unseal(candidate, reply.body) }.first
    end

    def replay_of(content, reply)
      cookies, others = content.headers.partition { |name, _value| name == 'set-cookie' }
      headers = others.to_h.transform_keys { |name| name.gsub(/\b[a-z]/, &:upcase) }
      headers['Set-Cookie'] = cookies.map(&:last) if members[:replay_cookies] && cookies.any?
      headers = HeaderText.joinable(headers).merge(reply.headers.slice('Idempotent-Replay'))
      Store::Reply.new(next: reply.next, status: reply.status, headers: headers, body: content.body)
    end

    # The same response as PostgreSQL sends for a key under another secret.
    def refuse_unreadable(label)
      @log.error(format(UNREADABLE, label.unpack1('H*')))
      status, headers, (body,) =
        Response.problem(:outcome_unknown, members[:correlation_id],
                         error_url: @store.error_url, reason: Response::OTHER_SECRET).to_a
      Store::Reply.new(next: 'send', status: status, headers: headers, body: body)
    end
  end
end
