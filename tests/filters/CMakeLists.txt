outrider_test(filters_test outrider_filters)
outrider_subfolders()
