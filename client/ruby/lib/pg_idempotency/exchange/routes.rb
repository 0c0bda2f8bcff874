# Validates the option routes, and finds the rules that apply to a request.
require 'active_support/duration'
require 'pg_idempotency/exchange/pattern'
require 'pg_idempotency/fingerprint/body'

class PgIdempotency
  class Routes
    # single_attempt has no effect, because every handler runs once per request.
    Rules = Struct.new(:exclude, :key_required, :ttl, :one_time_secret, :ignored_fields,
                       :single_attempt, :atomic, :temporary_statuses, :replay_cookies,
                       keyword_init: true)
    FORMAT = /(?<=.)\.[^.]+\z/
    ERROR_STATUSES = (400..599)

    # Checks the value of a function in the option routes, and returns its Rules.
    def self.rules_of(value) = new({ '/**' => value || {} }).rules_for('POST', '/')

    # The option routes, as the application has passed it.
    attr_reader :definition

    # Raises an ArgumentError that names the pattern, if a pattern or one of its rules is invalid.
    def initialize(routes)
      unless routes.is_a?(Hash)
        raise ArgumentError, 'routes has to be a hash from patterns to rules, or a function'
      end

      @definition = routes
      @routes = routes.map do |pattern, rules|
        [Pattern.new(pattern), checked(rules)]
      rescue ArgumentError => e
        raise ArgumentError, "routes has an error at #{pattern.inspect}: #{e.message}. " \
                             "The known rules are #{Rules.members.join(', ')}.", cause: nil
      end
    end

    # prefixes are the paths at which the application or its engine is mounted.
    def rules_for(method, path, prefixes = [])
      return Rules.new if @routes.empty?

      spellings = spellings_of(path, prefixes)
      matching = @routes.filter_map do |pattern, rules|
        rules if spellings.any? { |segments| pattern.match?(method, segments) }
      end
      Rules.new(**{}.merge(*matching))
    end

    private

    # The forms of a path that a pattern may match. A pattern can leave out a prefix, and also the
    # format, because Rails sends /orders.json to the action of /orders.
    def spellings_of(path, prefixes)
      whole = Pattern.segments(path)
      below = prefixes.map { |prefix| Pattern.segments(prefix) }.filter_map do |start|
        whole.drop(start.size) if whole.first(start.size) == start
      end
      [whole, *below].uniq.flat_map { |segments| [segments, without_format(segments)] }
    end

    def without_format(segments)
      segments[..-2] + segments.last(1).map { |last| last.sub(FORMAT, '') }
    end

    def checked(rules)
      raise ArgumentError, 'its rules have to be a hash' unless rules.is_a?(Hash)

      rules.transform_keys { |name| name.to_s.to_sym }.to_h do |name, value|
        [name, value_of(name, value)]
      end
    end

    def value_of(name, value)
      case name
      when :ttl then interval(value)
      when :ignored_fields then pointers(value)
      when :temporary_statuses then statuses(value)
      when :replay_cookies then cookie_names(value)
      when *Rules.members then boolean(name, value)
      else raise ArgumentError, "#{name} is not a rule"
      end
    end

    def boolean(name, value)
      return value if [true, false].include?(value)

      raise ArgumentError, "#{name} has to be true or false"
    end

    def interval(value)
      return "#{value.to_f} seconds" if value.is_a?(ActiveSupport::Duration) && value.positive?
      return value if value.is_a?(String) && !value.strip.empty?

      raise ArgumentError, 'ttl has to be a positive duration, or a text such as "30 days"'
    end

    def statuses(value)
      return value if value.is_a?(Array) && value.all?(Integer) && value.all?(ERROR_STATUSES)

      raise ArgumentError, 'temporary_statuses has to be an array of numbers from 400 to 599'
    end

    def cookie_names(value)
      return value if value.is_a?(Array) && value.all?(String) && value.none?(&:empty?)

      raise ArgumentError, 'replay_cookies has to be an array of strings that are not empty'
    end

    def pointers(value)
      unless value.is_a?(Array) && value.all?(String)
        raise ArgumentError, 'ignored_fields has to be an array of strings'
      end

      value.each { |pointer| Body.steps_of(pointer) }
    end
  end
end
