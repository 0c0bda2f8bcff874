// The statuses of a row of idempotency_keys that has no response yet. HTTP has no final status below 200, so none of
// them can be that of a response. They are part of the stored formats, and never change.
//
// The extension includes this file, and script.sh replaces @NAME@ in the SQL with the number.
#pragma once

// An attempt with own commits that has not committed a write.
#define STATUS_UNMARKED 100

// An attempt with own commits that has committed a write.
#define STATUS_MARKED 101

// A request that has committed steps.
#define STATUS_IN_STEPS 102
