# After a lost connection, the gem repeats only a short attempt. On a loaded machine any attempt can
# take a second, so the tests choose that limit themselves.
module ShortAttempts
  IN_TESTS = 600

  class << self
    # With nil, the gem has its own limit.
    attr_accessor :seconds
  end
  self.seconds = IN_TESTS

  private

  def short_seconds = ShortAttempts.seconds || super
end

Internal::Transaction.prepend(ShortAttempts)
