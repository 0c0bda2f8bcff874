// The doctor's output and exit status.
#pragma once

#include <iosfwd>
#include <vector>

#include "check.hpp"

namespace doctor {

/// A summary, then a line per finding, and the commands to type below each problem.
void write_text(std::ostream& out, const std::vector<Finding>& findings);

/// {"status": ..., "findings": [{"check", "status", "found", "remedy": [line, ...]}, ...]}
void write_json(std::ostream& out, const std::vector<Finding>& findings);

/// As monitoring plugins: 0 ok, 1 warning, 2 critical, 3 unknown. Critical outweighs warning, warning outweighs unknown.
[[nodiscard]] int exit_status(const std::vector<Finding>& findings);

}  // namespace doctor
