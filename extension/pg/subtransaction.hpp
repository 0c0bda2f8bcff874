// A subtransaction around some work, so that the transaction can go on after an error in it.
// Used by open and close.
#pragma once

#include "pg/boundary.hpp"

namespace pg {

/// Runs `work` as PL/pgSQL runs a block with EXCEPTION. If it throws, all that it did is rolled back,
/// and the exception goes on.
/// @param work must end its connections to SPI, and put its result into the entry memory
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
