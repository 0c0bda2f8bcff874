# Compares the signature of the gem with its code, and prints each difference. Usage:
#
#   ruby -I client/ruby/lib tests/static/ruby_signature.rb SIGNATURE-FOLDER...
require 'pathname'
require 'pg_idempotency'
require 'rbs'

class Signature
  # These methods pass their **options to Options.of, which has the keywords.
  WITH_OPTIONS = %w[PgIdempotency#initialize PgIdempotency::Controller#idempotent].freeze

  def initialize(folders)
    loader = RBS::EnvironmentLoader.new
    folders.each { |folder| loader.add(path: Pathname(folder)) }
    @environment = RBS::Environment.from_loader(loader).resolve_type_names
    @builder = RBS::DefinitionBuilder.new(env: @environment)
  end

  def differences
    classes, missing_classes = ours(@environment.class_decls).partition { |name| exists?(name) }
    missing_constants = ours(@environment.constant_decls).reject { |name| exists?(name) }
    missing = (missing_classes + missing_constants).map do |name|
      "#{name.relative!} is declared, but does not exist"
    end
    missing + classes.flat_map { |name| differences_in(name) } + differences_in_rules
  end

  private

  def ours(declarations)
    declarations.keys.select { |name| name.to_s.start_with?('::PgIdempotency') }
  end

  def exists?(name) = Object.const_defined?(name.relative!.to_s, false)

  def differences_in(name)
    type = Object.const_get(name.to_s)
    # A Struct has class methods that are written in C.
    class_methods = type.singleton_methods(false).select do |method|
      type.method(method).source_location
    end
    instance_methods = type.public_instance_methods(false) - Object.instance_methods
    compare("#{type}#", declared_in(@builder.build_instance(name)), type, instance_methods) +
      compare("#{type}.", declared_in(@builder.build_singleton(name)).except(:new),
              type.singleton_class, class_methods)
  end

  def declared_in(definition)
    definition.methods.select { |_, method| method.defined_in == definition.type_name }
  end

  def compare(prefix, declared, owner, public_names)
    undeclared = (public_names - declared.keys).map do |name|
      "#{prefix}#{name} is public, but not declared"
    end
    undeclared + declared.flat_map do |name, method|
      label = "#{prefix}#{name}"
      unless name == :initialize || public_names.include?(name)
        next "#{label} is declared, but is not a public method"
      end

      actual = parameters_in_code(label, owner.instance_method(name))
      wrong = method.method_types.map { |type| parameters_in_signature(type) }
                    .reject do |parameters|
        parameters == actual
      end
      wrong.map do |parameters|
        "#{label} takes (#{actual.join(', ')}), but is declared with (#{parameters.join(', ')})"
      end
    end
  end

  # Both lists have the kinds of Method#parameters. Only the name of a keyword matters to a caller.
  def parameters_in_code(label, method)
    parameters = method.parameters
    options = PgIdempotency.const_get(:Options).method(:of).parameters
    if WITH_OPTIONS.include?(label)
      parameters = parameters.reject { |kind, _| kind == :keyrest } | options
    end
    parameters.map { |kind, name| %i[key keyreq].include?(kind) ? "#{kind} #{name}" : kind.to_s }
              .sort
  end

  def parameters_in_signature(method_type)
    function = method_type.type
    [*(function.required_positionals + function.trailing_positionals).map { 'req' },
     *function.optional_positionals.map { 'opt' },
     *function.required_keywords.keys.map { |name| "keyreq #{name}" },
     *function.optional_keywords.keys.map { |name| "key #{name}" },
     ('rest' if function.rest_positionals),
     ('keyrest' if function.rest_keywords),
     ('block' if method_type.block)].compact.sort
  end

  def differences_in_rules
    name = RBS::TypeName.new(namespace: RBS::Namespace.parse('::PgIdempotency'), name: :rule)
    declared = @builder.expand_alias1(name).types.map(&:literal).sort
    actual = PgIdempotency.const_get(:Routes)::Rules.members.sort
    if declared == actual
      []
    else
      ["the rules are #{actual.join(', ')}, but the type rule has #{declared.join(', ')}"]
    end
  end
end

Signature.new(ARGV).differences.each { |difference| puts difference }
