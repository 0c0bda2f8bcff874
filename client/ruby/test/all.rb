# Runs all tests of the gem in one process: ruby client/ruby/test/all.rb
# With COMBINATIONS=all, random tests have more cases, and long bodies have their real limits.
Dir[File.join(__dir__, '*_test.rb')].each { |file| require file }
