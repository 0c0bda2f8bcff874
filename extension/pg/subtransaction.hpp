// Runs some work in a subtransaction, so that the transaction can go on if the work fails.
#pragma once

#include "pg/boundary.hpp"

namespace pg {

/// Runs `work` as PL/pgSQL runs a block with EXCEPTION. If `work` throws, everything that it did is rolled back, and
/// the exception is thrown again.
/// @param work must close its connections to SPI, and allocate its result in pg::entry_memory(), which outlives the
///   subtransaction
template <typename Work>
auto in_subtransaction(Work work) {
    const MemoryContext memory = CurrentMemoryContext;
    const ResourceOwner owner = CurrentResourceOwner;
    const auto end_with = [&](void (*end)()) {
        call([&] { end(); });
        MemoryContextSwitchTo(memory);
        CurrentResourceOwner = owner;
    };
    call([] { BeginInternalSubTransaction(nullptr); });
    MemoryContextSwitchTo(memory);
    try {
        auto result = work();
        end_with(ReleaseCurrentSubTransaction);
        return result;
    } catch (...) {
        end_with(RollbackAndReleaseCurrentSubTransaction);
        throw;
    }
}

}  // namespace pg
