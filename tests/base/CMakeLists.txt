outrider_test(base_test THREADS outrider_base outrider_json)
outrider_subfolders()
