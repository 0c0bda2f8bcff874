# Runs all tests of the gem in one process: ruby client/ruby/test/all.rb
Dir[File.join(__dir__, '*_test.rb')].each { |file| require file }
