# Finds each value of a field that a form has several times. Rack keeps only the last one.
require 'delegate'

class PgIdempotency
  module FormFields
    # A query parser for Rack that keeps each name and value.
    class Recorder < SimpleDelegator
      def pairs = @pairs ||= []
      def normalize_params(_params, name, value, *) = pairs << [name, value]
    end

    # Takes the place of a temporary file, so uploads are not written twice.
    class NoFile
      def <<(_bytes) = self
      def close; end
    end

    module_function

    # Rack must have parsed the form already.
    def values(env, name)
      pairs = env['rack.request.form_pairs'] || urlencoded_pairs(env) || multipart_pairs(env)
      pairs.select { |field, _value| field == name }.map { |_field, value| value }
    end

    def urlencoded_pairs(env)
      text = env['rack.request.form_vars'] or return
      text.split(/& */).map do |pair|
        pair.split('=', 2).map { |part| Rack::Utils.unescape(part) }
      end
    end

    def multipart_pairs(env)
      recorder = Recorder.new(Rack::Utils.default_query_parser)
      without_files = env.merge('rack.multipart.tempfile_factory' => ->(*) { NoFile.new })
      env['rack.input'].rewind
      Rack::Multipart.parse_multipart(without_files, recorder)
      env['rack.input'].rewind
      recorder.pairs
    end
  end
end
