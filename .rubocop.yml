# For all files in Ruby. Called by tests/static/lint.sh.
AllCops:
  NewCops: disable # each version has others on trial
  SuggestExtensions: false
  TargetRubyVersion: 3.0
Layout/LineLength:
  Max: 160
Metrics:
  Enabled: false
Style/Documentation:
  Enabled: false
Style/FrozenStringLiteralComment:
  Enabled: false
