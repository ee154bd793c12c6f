// Result<T> holds the value of an operation, or the Error with which the operation failed. It stands in for
// std::expected, which is not available in C++20.
//
// Use it for failures that come from outside the program, such as a bad file or a refused connection.
// Programming errors are caught by require() (check.h).
#pragma once

#include <cstdint>
#include <ostream>
#include <string>
#include <string_view>
#include <system_error>
#include <utility>
#include <variant>

#include <fmt/core.h>

#include "base/check.h"

namespace outrider {

// The message is a sentence that a user can act on ("cannot listen on 0.0.0.0:80: permission denied").
// Programs branch on the code, never on the message. So pass an error on as it is, or with_context().
struct Error {
    // Add a code only when a caller must tell that failure from the others.
    enum class Code : std::uint8_t {
        kOther,
        kNotFound,       // the object or file does not exist
        kDamaged,        // stored data is corrupt
        kSecretRefused,  // control plane rejected the secret
    };

    std::string message;
    Code code = Code::kOther;

    // Returns "context: message" with the same code.
    Error with_context(std::string_view context) const {
        return {std::string(context) + ": " + message, code};
    }

    friend bool operator==(const Error&, const Error&) = default;
    friend std::ostream& operator<<(std::ostream& out, const Error& error) { return out << error.message; }
};

// Returns "what: No such file or directory" for an errno value. uv::os_error() takes libuv's numbers.
inline Error errno_error(std::string_view what, int number) {
    return Error{std::generic_category().message(number)}.with_context(what);
}

// Converts to true on success. Reading the value of a failure, or the error of a success, aborts the process.
template <typename T>
class [[nodiscard]] Result {
  public:
    Result(T value) : state_(std::in_place_index<0>, std::move(value)) {}      // NOLINT
    Result(Error error) : state_(std::in_place_index<1>, std::move(error)) {}  // NOLINT

    bool ok() const { return state_.index() == 0; }
    explicit operator bool() const { return ok(); }

    T& value() & {
        require(ok(), "Result::value() of a failed result");
        return *std::get_if<0>(&state_);
    }
    const T& value() const& {
        require(ok(), "Result::value() of a failed result");
        return *std::get_if<0>(&state_);
    }
    T&& value() && {
        require(ok(), "Result::value() of a failed result");
        return std::move(*std::get_if<0>(&state_));
    }
    T& operator*() & { return value(); }
    const T& operator*() const& { return value(); }
    T* operator->() { return &value(); }
    const T* operator->() const { return &value(); }

    const Error& error() const {
        require(!ok(), "Result::error() of a successful result");
        return *std::get_if<1>(&state_);
    }

  private:
    std::variant<T, Error> state_;
};

// This is the result of an operation without a value. `return {};` reports success.
template <>
class [[nodiscard]] Result<void> {
  public:
    Result() = default;
    Result(Error error) : error_(std::move(error)), ok_(false) {}  // NOLINT

    bool ok() const { return ok_; }
    explicit operator bool() const { return ok_; }
    const Error& error() const {
        require(!ok_, "Result::error() of a successful result");
        return error_;
    }

  private:
    Error error_;
    bool ok_ = true;
};

// Returns the error's message, or an empty string for a success. CLI11's validators use that convention.
template <typename T>
std::string error_message(const Result<T>& result) {
    return result ? std::string() : result.error().message;
}

}  // namespace outrider

template <>
struct fmt::formatter<outrider::Error> {
    constexpr auto parse(format_parse_context& context) { return context.begin(); }
    auto format(const outrider::Error& error, format_context& context) const {
        return fmt::format_to(context.out(), "{}", error.message);
    }
};
