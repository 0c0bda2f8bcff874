// Prints how the library reads numbers that are hard to read. Each standard library has other functions for that.
// tests/packaging/toolchains.sh compares the outputs.
#include <clocale>
#include <idempotency/core/canonical_json.hpp>
#include <idempotency/transaction.hpp>
#include <iostream>
#include <random>

namespace {

template <typename Number>
void print_as(const std::string& text) {
    try {
        std::cout << ' ' << *idempotency::Parameter(idempotency::Value("number", text).as<Number>()).value();
    } catch (const idempotency::Error& error) {
        std::cout << ' ' << error.sqlstate();
    }
}

void print(const std::string& text) {
    std::string canonical;
    const auto error = idempotency::CanonicalJson().write(text, canonical);
    std::cout << text << ' ' << (error == idempotency::CanonicalJsonError::none ? canonical : to_string(error));
    print_as<float>(text);
    print_as<double>(text);
    std::cout << '\n';
}

}  // namespace

int main() {
    if (std::setlocale(LC_ALL, "") == nullptr) {
        return 1;
    }
    std::cout << "the decimal point is " << std::localeconv()->decimal_point << '\n';
    for (const char* text : {"", "1,5", " 1", "+1", "0x10", "1e", "-0", "NaN", "Infinity", "-Infinity", "5e-324",
                             "2e-324", "1.7976931348623158e308", "1.7976931348623159e308", "9007199254740993"}) {
        print(text);
    }
    print("9007199254740993." + std::string(800, '0') + '1');  // the last digit decides
    std::mt19937_64 random(1);
    for (int count = 0; count < 20'000; ++count) {
        const std::string whole = std::to_string(random() % 1000);
        const std::string fraction = std::to_string(random());
        print(whole + '.' + fraction + 'e' + std::to_string(static_cast<int>(random() % 660) - 340));
    }
}
