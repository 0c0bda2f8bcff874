# Detects whether a handler has changed records that earlier code loaded, such as Devise's user. A
# rollback does not undo changes in memory, so a second attempt could add to a balance twice.
require 'pg_idempotency/base/compat'
require 'set'

class PgIdempotency
  class EarlierRecords
    OBJECTS_MAX = 200
    NOT_OF_APPLICATION = /\A([A-Z]|rack\.|puma\.|action_|pg_idempotency\.|idempotency\z)/

    def self.of_request(env) = new(roots_of(env), env)

    # A step that runs again keeps its controller, so the controller's instance variables count too.
    def self.of_step(env)
      new([*env['action_controller.instance']&.view_assigns&.values, *roots_of(env)], env)
    end

    def self.roots_of(env)
      env.reject { |name, _| NOT_OF_APPLICATION.match?(name.to_s) }.values +
        Compat.current_attributes
    end
    private_class_method :new, :roots_of

    def initialize(roots, env)
      @states = reachable(roots, env).grep(ActiveRecord::Base).map do |record|
        [record, state_of(record)]
      end
    end

    def unchanged? = @states.all? { |record, state| state_of(record) == state }

    private

    def state_of(record)
      [record.attributes.deep_dup, record.destroyed?,
       targets_of(record).transform_values { |list| list.map(&:object_id) }]
    end

    # The associations that are in memory.
    def targets_of(record)
      names = record.class.reflect_on_all_associations.map(&:name).select do |name|
        record.association_cached?(name)
      end
      names.to_h { |name| [name, Array.wrap(record.association(name).target)] }
    end

    # Returns the objects that the roots lead to, nearest first, and stops after OBJECTS_MAX.
    def reachable(roots, env)
      seen = Set.new.compare_by_identity << env
      waiting = roots.dup
      until waiting.empty? || seen.size > OBJECTS_MAX
        object = waiting.shift
        waiting.concat(contents_of(object)) if seen.add?(object)
      end
      seen
    end

    def contents_of(object)
      case object
      when ActiveRecord::Base then targets_of(object).values.flatten
      when Hash then object.each_value.first(OBJECTS_MAX)
      when Array, Struct then object.first(OBJECTS_MAX)
      when Module then []
      when Object then object.instance_variables.map { |name| object.instance_variable_get(name) }
      else []
      end
    end
  end
end
