add_subdirectory(rules)
pkg_check_modules(HIREDIS REQUIRED IMPORTED_TARGET hiredis)
# hiredis adds _FILE_OFFSET_BITS, which its interface does not need, and which would disable the precompiled headers.
set_property(TARGET PkgConfig::HIREDIS PROPERTY INTERFACE_COMPILE_OPTIONS)
pkg_check_modules(ZSTD REQUIRED IMPORTED_TARGET libzstd)
if(OUTRIDER_STATIC)
  # The static binary has no libpq, so these files are not compiled.
  file(GLOB postgres_sources CONFIGURE_DEPENDS postgres/*.cc)
  set_source_files_properties(${postgres_sources} PROPERTIES HEADER_FILE_ONLY ON)
endif()
outrider_layer(outrider_idempotency outrider_filters outrider_wal PkgConfig::HIREDIS PkgConfig::ZSTD ${OUTRIDER_PQ})
