# The options of RuboCop. tests/static/ruby.sh chooses the files. Paths begin in the project's root.
AllCops:
  NewCops: disable # each version has others on trial
  SuggestExtensions: false
  TargetRubyVersion: 3.0
Layout/LineLength:
  Max: 100
  Exclude:
    - tests/docs/languages/main.rb # it is in tests/static/older_files
Metrics:
  Enabled: false
Style/Documentation:
  Enabled: false
Style/FrozenStringLiteralComment:
  Enabled: false
Style/ZeroLengthPredicate:
  Enabled: false # it asks for empty? on objects that have only a length
