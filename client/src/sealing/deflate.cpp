// Wraps the streams of zlib.
#include "deflate.hpp"

#define ZLIB_CONST  // makes the input of a stream const
#include <zlib.h>

#include <algorithm>
#include <bit>
#include <memory>
#include <new>
#include <stdexcept>

namespace idempotency {
namespace {

constexpr int raw_window_bits = -MAX_WBITS;  // the minus asks for a stream without zlib's header and checksum
constexpr uInt inflated_chunk_size = 16 * 1024;

/// Calls deflateEnd or inflateEnd when its scope ends.
using StreamGuard = std::unique_ptr<z_stream, int (*)(z_stream*)>;

z_stream stream_that_reads(std::string_view input) {
    z_stream stream{};
    stream.next_in = reinterpret_cast<const Bytef*>(input.data());
    stream.avail_in = static_cast<uInt>(input.size());
    return stream;
}

/// zlib clears a table of 2^(level + 8) bytes for each stream, which at its default takes as long as deflating a
/// typical response. So a short input gets a table that is just large enough.
int memory_level_for(std::size_t size) {
    constexpr int default_level = 8;
    return std::clamp(std::bit_width(size) - 7, 1, default_level);
}

void require_started(int result) {
    if (result != Z_OK) {
        throw std::runtime_error(std::string("zlib has failed to start: ") + zError(result));
    }
}

/// Makes `output` longer by `size` bytes, and lets the stream write there.
void add_room(z_stream& stream, std::string& output, uInt size) {
    const std::size_t written = output.size();
    output.resize(written + size);
    stream.next_out = reinterpret_cast<Bytef*>(&output[written]);
    stream.avail_out = size;
}

}  // namespace

std::optional<std::string> deflate_if_shorter(std::string_view bytes) {
    z_stream stream = stream_that_reads(bytes);
    require_started(deflateInit2(&stream, Z_BEST_SPEED, Z_DEFLATED, raw_window_bits, memory_level_for(bytes.size()),
                                 Z_DEFAULT_STRATEGY));
    const StreamGuard guard(&stream, deflateEnd);
    std::string deflated;
    add_room(stream, deflated, stream.avail_in - 1);
    if (::deflate(&stream, Z_FINISH) != Z_STREAM_END) {  // it needs more room
        return std::nullopt;
    }
    deflated.resize(deflated.size() - stream.avail_out);
    return deflated;
}

std::optional<std::string> inflate(std::string_view deflated) {
    z_stream stream = stream_that_reads(deflated);
    require_started(inflateInit2(&stream, raw_window_bits));
    const StreamGuard guard(&stream, inflateEnd);
    std::string bytes;
    int result = Z_OK;
    while (result == Z_OK) {
        add_room(stream, bytes, inflated_chunk_size);
        result = ::inflate(&stream, Z_NO_FLUSH);
        bytes.resize(bytes.size() - stream.avail_out);
    }
    if (result == Z_MEM_ERROR) {
        throw std::bad_alloc();
    }
    if (result != Z_STREAM_END || stream.avail_in != 0) {
        return std::nullopt;
    }
    return bytes;
}

}  // namespace idempotency
