#include "config/settings/tls.h"

namespace outrider::config {

void describe(FieldVisitor& v, tls::Files& s) {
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

void describe_tls(FieldVisitor& v, std::optional<tls::Files>& files) {
    v.optional_table("tls", files,
                     {.doc = "The certificate, private key and trusted roots of this process."});
}

}  // namespace outrider::config
