outrider_layer(outrider_page outrider_base)
outrider_embed(outrider_page style.css outrider::page::kStyle)
outrider_embed(outrider_page common.js outrider::page::kCommonScript)
