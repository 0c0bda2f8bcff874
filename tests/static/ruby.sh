#!/usr/bin/env bash
# Checks all files in Ruby with RuboCop, validates the signature of the gem with rbs, and compares it with the code. Prints a line per check.
# Each check also has to find planted faults.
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

plant() { printf '%b\n' "$2" >>"$work/copy/$1"; } # FILE TEXT: adds the text to a file, which may be new
change() { sed -i "$2" "$work/copy/$1"; }         # FILE SED-SCRIPT
run_with_faults() {                               # CHECK
  if finds_nothing in_copy "$1" >"$work/$1"; then not_ok "$1 fails if there is a fault"; fi
}
finds() { # CHECK FAULT PATTERN
  test_that "$1 finds $2" grep -E "$3" "$work/$1"
}

gem=client/ruby/lib/pg_idempotency signature=client/ruby/sig/pg_idempotency.rbs
printf '%s\n' "$gem/base/planted.rb" tests/static/planted.ru >"$work/files"
plant "$gem/base/planted.rb" 'def unused = (value = 1; 2)'
plant tests/static/planted.ru "run  App\n# $(seq -s ' ' 40)"
run_with_faults style
finds style 'an unused variable in the gem' "$gem/base/planted.rb:.* Lint/UselessAssignment"
finds style 'a surplus space in another folder' 'tests/static/planted.ru:.* Layout/ExtraSpacing'
finds style 'a comment of more than 100 columns' 'tests/static/planted.ru:.* Layout/LineLength'

plant "$signature" 'class PgIdempotency\n  LIMIT: Integer\n  class Planted\n  end\n  def self.uninstall: () -> void\nend'
plant "$gem/exchange/context.rb" 'class PgIdempotency::Context\n  def planted = 1\n  def self.planted = 1\n  private :one_time_secret\nend'
change "$gem/exchange/context.rb" 's/def key(purpose)/def key(purpose, scope)/; s/def on_commit(&block)/def on_commit(block)/'
change "$gem/exchange/options.rb" 's/def self.of(principal:,/& planted: nil,/'
change "$gem/exchange/routes.rb" 's/Struct.new(:exclude,/& :planted,/'
change "$gem/base/events.rb" 's/Struct.new(:kind,/& :planted,/'
change "$signature" 's/?schema:/schema:/'
check=signature_fits_the_code
run_with_faults $check
finds $check 'a missing constant' '^PgIdempotency::LIMIT is declared'
finds $check 'a missing class' '^PgIdempotency::Planted is declared'
finds $check 'a missing method' '^PgIdempotency.uninstall is declared'
finds $check 'a method that has become private' 'Context#one_time_secret is declared'
finds $check 'a new method' 'Context#planted is public'
finds $check 'a new class method' 'Context\.planted is public'
finds $check 'a new member of an event' 'Event#planted is public'
finds $check 'a new parameter' 'Context#key takes \(req, req\)'
finds $check 'a parameter in place of a block' 'Context#on_commit takes \(req\)'
finds $check 'an optional keyword that is declared as required' '^PgIdempotency.install takes .*keyreq schema'
finds $check 'a new option of the middleware' '^PgIdempotency#initialize takes .*key planted'
finds $check 'a new option of controllers' 'Controller#idempotent takes .*key planted'
finds $check 'a new rule' '^the rules are .*planted'

plant "$signature" 'class PgIdempotency\n  def planted: () -> Missing\nend'
run_with_faults signature_is_valid
finds signature_is_valid 'an unknown type' 'Could not find Missing'

# From here on the checks get files without a fault, so only the tool can fail.
cp -r --parents client/ruby/lib client/ruby/sig "$work/copy"
echo "$gem/base/keys.rb" >"$work/files"
fails() { ! finds_nothing "$@"; }
echo 'AllCops: [' >"$work/copy/tests/static/rubocop.yml"
echo 'class' >"$work/rails/duration.rbs"
for check in style signature_is_valid signature_fits_the_code; do test_that "$check fails if its tool crashes" fails in_copy "$check"; done
