#!/usr/bin/env bash
# Each of the 30 tests that the specification names is in a program that make test runs. Prints a line per name.
. "$(dirname "$0")/../support/lib.sh"

for program in unit integration conformance; do
  # The HTTP tests want to know their server, also for a list.
  CONFORMANCE_URL=http://127.0.0.1:1 CONFORMANCE_PRINCIPALS=a,b "$build/tests/${program}_tests" --gtest_list_tests
done | awk '/^[^ ]/ { suite = $1; sub(/\.$/, "_", suite); next } { print suite $1 }' >"$work/names"
find tests/tools/openapi/rules -name 'Generate*.yaml' | sed 's|.*/Generate|Generate_|; s/\.yaml$//' >>"$work/names"
sed -n 's/^test_that \(RealSpec_[A-Za-z]*\) .*/\1/p' tests/tools/openapi/run.sh >>"$work/names"

for name in Canonical_EquivalentJSONReplays CleanupJob_{DeletesExpiredInBatches,Idempotent,StopsOnCancel} Concurrent_ExactlyOneEffect ETag_FromVersion \
  Expired_TreatedAsAbsent Fingerprint_Definition Generate_RejectsKeyed{ETagOperationWithoutVersion,OperationWithNonJSONBody,OperationWithQuery} \
  Ignored_{AnonymousActor,OperationWithoutKeyParameter} InProgress_409AfterLockTimeout InvalidKey_400 JCS_RFC8785Vectors Migration_MatchesDataModel \
  NotStored_{401StepUpThenRetrySucceeds,428,429,5xx} OneTimeSecret_NotStoredReplay409 PerPrincipal_SameKeyIndependent RealSpec_KeyedOperationsReplayable \
  Replay_ReturnsStoredResponseWithHeader Retry_ReinvokesWithFreshBuffer Reuse_Different{Body,Path}422 StoredFinal_{404ReplayedWithoutEffect,409RollsBackEffect}; do
  test_that "make test has $name" grep -x "$name" "$work/names"
done
