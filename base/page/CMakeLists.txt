outrider_layer(outrider_page outrider_base)
outrider_embed(outrider_page style.css base/page/page.h outrider::page::kStyle)
outrider_embed(outrider_page common.js base/page/page.h outrider::page::kCommonScript)
