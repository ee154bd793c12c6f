# Distributions patch old versions, so the version number does not show whether CVE-2024-28182 is fixed.
file(STRINGS ${NGHTTP2_INCLUDEDIR}/nghttp2/nghttp2.h mended REGEX "nghttp2_option_set_max_continuations")
if(NOT mended)
  message(FATAL_ERROR "nghttp2 is missing nghttp2_option_set_max_continuations: install its security updates, or 1.61 or newer")
endif()
outrider_layer(outrider_http2 outrider_http1 PkgConfig::NGHTTP2)
