// Declares [tls], which names the files of this process's identity, and the values of the key `tls`
// in other tables.
#pragma once

#include <cstddef>
#include <optional>

#include "base/tls/caller.h"
#include "base/tls/options.h"
#include "config/text/fields.h"
#include "config/text/syntax.h"

namespace outrider::config {

inline constexpr Choice<tls::Mode> kTlsModes[] = {{"off", tls::Mode::kOff},
                                                  {"optional", tls::Mode::kOptional},
                                                  {"mutual", tls::Mode::kMutual},
                                                  {"public", tls::Mode::kPublic}};

// Bounds the length of a list of callers, such as a route's `callers`.
inline constexpr Range<std::size_t> kCallersCount{1, 256};

inline void describe(FieldVisitor& v, tls::Files& s) {
    v.field("certificate", s.certificate, parse_pem_path,
            {.required = "certificate = \"/run/identity/tls.crt\"",
             .doc = "The path of this process's certificate, with intermediates behind it."});
    v.field("key", s.key, parse_pem_path,
            {.required = "key = \"/run/identity/tls.key\"",
             .doc = "The path of the certificate's private key, without a password."});
    v.field("ca", s.ca, parse_pem_path,
            {.unset = "none",
             .doc = "The path of the roots that sign peers, of one trust domain. `\"mutual\"` and "
                    "`\"optional\"` require it."});
}

// Declares the table [tls] itself, both for a sidecar and for a node of the quorum.
inline void describe_tls(FieldVisitor& v, std::optional<tls::Files>& files) {
    v.optional_table("tls", files,
                     {.doc = "The certificate, private key and trusted roots of this process."});
}

}  // namespace outrider::config
