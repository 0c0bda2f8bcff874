// Gives tests in C++ the examples of the manual, through manual.py.
#pragma once

#include <cstdio>
#include <stdexcept>
#include <string>

/// @return what manual.py prints for a command such as "example row-level-security"
/// @throws std::runtime_error if the command fails
inline std::string read_manual(const std::string& command) {
    std::FILE* const output = popen(("python3 '" SOURCE_FOLDER "/tests/support/manual.py' " + command).c_str(), "r");
    if (output == nullptr) {
        throw std::runtime_error("cannot start manual.py");
    }
    std::string text;
    for (int byte = std::fgetc(output); byte != EOF; byte = std::fgetc(output)) {
        text += static_cast<char>(byte);
    }
    if (pclose(output) != 0) {
        throw std::runtime_error("manual.py " + command + " has failed");
    }
    return text;
}
