# Lets the tests name the gem's private constants, which stay private: Internal::Log.
module Internal
  def self.const_missing(name) = PgIdempotency.const_get(name, false)
end
