# The folders base, config, filters, proxy, control and cli mirror the product. The others hold tests of the whole.
include(GoogleTest)
outrider_subfolders()
