# The sizes of expensive tests. COMBINATIONS=all chooses the full ones.
module Size
  FULL = ENV['COMBINATIONS'] == 'all'

  def self.of(usual, full:) = FULL ? full : usual
end
