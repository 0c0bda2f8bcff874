// Writes an array or an object in the binary format of jsonb, as jsonb_in does. PostgreSQL describes the format in
// utils/jsonb.h. It cannot change, because pg_upgrade keeps the files of a table.
//
//     array:    header | an entry for each element                   | the elements
//     object:   header | an entry for each name, then for each value | the names, then the values
//
// The header and each entry have 4 bytes. An entry has the type and the size of its value.
#pragma once

#include <algorithm>
#include <bit>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string_view>

#include "core/json_bytes.hpp"
#include "pg/server.hpp"

namespace idempotency::jsonb_format {

/// An encoded value. json_bytes::block_size readable bytes must follow it, because we copy whole blocks.
struct Value {
    const char* bytes = nullptr;
    JEntry entry = 0;  ///< the type and the size

    [[nodiscard]] std::uint32_t size() const noexcept { return JBE_OFFLENFLD(entry); }
    [[nodiscard]] JEntry type() const noexcept { return entry & JENTRY_TYPEMASK; }
};

[[nodiscard]] inline Value string_value(std::string_view text) noexcept {
    return {text.data(), JENTRY_ISSTRING | static_cast<JEntry>(text.size())};
}

/// The name of a member. jsonb sorts the members by the size of their names, and then by the bytes.
class Name {
public:
    static constexpr std::size_t size_max = (1 << 24) - 1;

    Name() = default;

    /// @param text has at most size_max bytes, and is followed by json_bytes::block_size readable ones
    explicit Name(std::string_view text) noexcept : bytes_(text.data()), rank_(rank_of(text)) {}

    [[nodiscard]] Value value() const noexcept { return string_value({bytes_, size()}); }

    [[nodiscard]] bool is_before(const Name& other) const noexcept {
        return rank_ != other.rank_ ? rank_ < other.rank_ : std::memcmp(bytes_, other.bytes_, size()) < 0;
    }

private:
    static constexpr std::size_t prefix_bits = 40;

    [[nodiscard]] static std::uint64_t rank_of(std::string_view text) noexcept {
        std::uint64_t word = 0;
        std::memcpy(&word, text.data(), sizeof word);
        if constexpr (std::endian::native == std::endian::little) {
            word = std::byteswap(word);
        }
        const std::uint64_t prefix = word >> (64 - prefix_bits);
        const std::size_t bits_beyond_name = prefix_bits - std::min(8 * text.size(), prefix_bits);
        return std::uint64_t{text.size()} << prefix_bits | prefix >> bits_beyond_name;
    }

    [[nodiscard]] std::size_t size() const noexcept { return rank_ >> prefix_bits; }

    const char* bytes_ = nullptr;
    std::uint64_t rank_ = 0;  ///< the size and then the first 5 bytes, so that one comparison usually decides the order
};

/// Writes one container, from values that are encoded already. It can overwrite json_bytes::block_size bytes beyond the
/// container's end. `out` must be aligned to 4 bytes.
class ContainerWriter {
public:
    [[nodiscard]] static ContainerWriter for_array(char* out, std::size_t elements) noexcept {
        return {out, static_cast<std::uint32_t>(JB_FARRAY | elements), elements};
    }

    /// Add all names in their order, and then all values.
    [[nodiscard]] static ContainerWriter for_object(char* out, std::size_t members) noexcept {
        return {out, static_cast<std::uint32_t>(JB_FOBJECT | members), 2 * members};
    }

    void add(Value value) noexcept {
        const char* const begin = end_;
        if (value.type() == JENTRY_ISNUMERIC || value.type() == JENTRY_ISCONTAINER) {
            align();  // the padding counts as a part of the value
        }
        end_ = json_bytes::copy_blocks(value.bytes, value.size(), end_);

        // Some entries have the offset of their end in place of a size, so that a search need not add up all sizes.
        const bool has_offset = count_ % JB_OFFSET_STRIDE == 0;
        const auto field = static_cast<JEntry>(has_offset ? JENTRY_HAS_OFF | (end_ - values_) : end_ - begin);
        entries_[count_++] = value.type() | field;
    }

    /// The size of the container, once it has all its values.
    [[nodiscard]] std::uint32_t size() const noexcept {
        return static_cast<std::uint32_t>(sizeof(std::uint32_t) + count_ * sizeof(JEntry) + (end_ - values_));
    }

private:
    ContainerWriter(char* out, std::uint32_t header, std::size_t entries) noexcept
        : entries_(reinterpret_cast<JEntry*>(out + sizeof header)),
          values_(out + sizeof header + entries * sizeof(JEntry)),
          end_(values_) {
        std::memcpy(out, &header, sizeof header);
    }

    void align() noexcept {
        std::memset(end_, 0, ALIGNOF_INT);
        end_ = values_ + INTALIGN(end_ - values_);
    }

    JEntry* entries_;
    char* values_;
    char* end_;
    std::size_t count_ = 0;
};

}  // namespace idempotency::jsonb_format
