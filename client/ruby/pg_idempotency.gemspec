# The gem pg_idempotency. To build it: gem build pg_idempotency.gemspec
Gem::Specification.new do |spec|
  spec.name = 'pg_idempotency'
  spec.version = '2.1.0'
  spec.summary = 'The HTTP header Idempotency-Key for Rails, with the keys in your own ' \
                 'PostgreSQL database'
  spec.authors = ['the pg_idempotency authors']
  spec.license = 'PostgreSQL'
  spec.files = Dir['lib/**/*.{rb,tt}', 'sig/*.rbs', 'README.md', 'LICENSE', 'schema.sql']
  spec.metadata = { 'rubygems_mfa_required' => 'true' }
  spec.required_ruby_version = '>= 3.0'
  spec.add_dependency 'activerecord', '>= 6.1'
  spec.add_dependency 'pg', '~> 1.1'
end
