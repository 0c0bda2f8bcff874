#!/usr/bin/env bash
# Checks all files in Ruby with RuboCop, validates the signature of the gem with rbs, and compares it with the code. Prints a line per check.
# That comparison is our own program, so it also has to find planted faults.
. "$(dirname "$0")/lib.sh"

# The signature names a class of Rails, whose own signatures Debian does not have.
mkdir "$work/rails"
printf 'module ActiveSupport\n  class Duration\n  end\nend\n' >"$work/rails/duration.rbs"

on_each() { xargs --delimiter='\n' "$@"; }
# Debian puts the version of Ruby into the name of this program.
rbs() { ruby -e 'load Gem.activate_bin_path("rbs", "rbs")' -- "$@"; }
# Warnings about the tool itself are not findings.
quietly() { "$@" 2>"$work/stderr" || { cat "$work/stderr" && return 1; }; }

# A check chooses its files itself. It prints what it finds, or fails.
style() { files_like '\.(rb|ru|gemspec)$' | quietly on_each rubocop --config tests/static/rubocop.yml --format emacs --cache false; }
signature_is_valid() { quietly rbs -I client/ruby/sig -I "$work/rails" validate --silent; }
signature_fits_the_code() { quietly ruby -I client/ruby/lib tests/static/ruby_signature.rb client/ruby/sig "$work/rails"; }

# All checks run in a copy, so that faults can be planted there.
mkdir "$work/copy"
files_like '\.(rb|ru|gemspec|rbs)$|/rubocop\.yml$' | on_each cp --parents --target-directory="$work/copy"
in_copy() { (cd "$work/copy" && "$@"); }
for check in style signature_is_valid signature_fits_the_code; do test_that "$check" finds_nothing in_copy "$check"; done

plant() { printf '%b\n' "$2" >>"$work/copy/$1"; } # FILE TEXT: adds the text to a file
change() { sed -i "$2" "$work/copy/$1"; }         # FILE SED-SCRIPT
finds() {                                         # FAULT PATTERN
  test_that "the comparison finds $1" grep -E "$2" "$work/differences"
}

gem=client/ruby/lib/pg_idempotency signature=client/ruby/sig/pg_idempotency.rbs
plant "$signature" 'class PgIdempotency\n  LIMIT: Integer\n  class Planted\n  end\n  def self.uninstall: () -> void\nend'
plant "$gem/exchange/context.rb" 'class PgIdempotency::Context\n  def planted = 1\n  def self.planted = 1\n  private :one_time_secret\nend'
change "$gem/exchange/context.rb" 's/def key(purpose)/def key(purpose, scope)/; s/def on_commit(&block)/def on_commit(block)/'
change "$gem/exchange/options.rb" 's/def self.of(principal:,/& planted: nil,/'
change "$gem/exchange/routes.rb" 's/Struct.new(:exclude,/& :planted,/'
change "$gem/base/events.rb" 's/Struct.new(:kind,/& :planted,/'
change "$signature" 's/?schema:/schema:/'
in_copy signature_fits_the_code >"$work/differences" || true
finds 'a missing constant' '^PgIdempotency::LIMIT is declared'
finds 'a missing class' '^PgIdempotency::Planted is declared'
finds 'a missing method' '^PgIdempotency.uninstall is declared'
finds 'a method that has become private' 'Context#one_time_secret is declared'
finds 'a new method' 'Context#planted is public'
finds 'a new class method' 'Context\.planted is public'
finds 'a new member of an event' 'Event#planted is public'
finds 'a new parameter' 'Context#key takes \(req, req\)'
finds 'a parameter in place of a block' 'Context#on_commit takes \(req\)'
finds 'an optional keyword that is declared as required' '^PgIdempotency.install takes .*keyreq schema'
finds 'a new option of the middleware' '^PgIdempotency#initialize takes .*key planted'
finds 'a new option of controllers' 'Controller#idempotent takes .*key planted'
finds 'a new rule' '^the rules are .*planted'
