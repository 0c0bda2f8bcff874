// The bytes of a response, from the JSON in the header Script of the conformance program.
#pragma once

#include <cstddef>
#include <string>

namespace script_bytes {

inline std::string of_body(const std::string& hex) {
    std::string bytes;
    for (std::size_t at = 0; at < hex.size(); at += 2) {
        bytes += static_cast<char>(std::stoi(hex.substr(at, 2), nullptr, 16));
    }
    return bytes;
}

/// Each character stands for one byte, as in Latin-1.
inline std::string of_header(const std::string& utf_8) {
    std::string bytes;
    for (const char c : utf_8) {
        if ((c & 0xC0) == 0x80) {  // the second byte of a character, whose first one has the two highest bits
            bytes.back() = static_cast<char>((bytes.back() & 0x03) << 6 | (c & 0x3F));
        } else {
            bytes += c;
        }
    }
    return bytes;
}

}  // namespace script_bytes
