// Checks the names of steps, and lets no further step run after one was refused.
#include "steps.hpp"

#include <algorithm>
#include <utility>

#include "base/program_error.hpp"
#include "http/response_checks.hpp"

namespace idempotency {

void Steps::admit(std::string_view name) {
    if (!is_text(name)) {
        stop(std::make_exception_ptr(ProgramError("the name of a step is not text in UTF-8")));
    } else if (std::ranges::find(done_, name) != done_.end()) {
        stop(std::make_exception_ptr(
            ProgramError("two steps have the same name. In a loop, add the id of the item to the name.")));
    }
    if (refusal_) {
        std::rethrow_exception(refusal_);
    }
}

void Steps::stop(std::exception_ptr reason) noexcept {
    if (!refusal_) {
        refusal_ = std::move(reason);
    }
}

}  // namespace idempotency
