# The directories base, config, filters, proxy, control and cli mirror the source tree. The other directories
# contain project-wide tests.
outrider_subfolders()
