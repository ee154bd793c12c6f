add_subdirectory(telemetry/otlp)
outrider_layer(outrider_proxy outrider_filters outrider_idempotency outrider_otlp outrider_client outrider_kubernetes outrider_leadership outrider_mesh outrider_page outrider_swim outrider_wal
               COLD admin/ alerts/ gossip/ kubernetes/ leadership/ pages/ reports/ rollout/
                    server/application_watch server/configuration server/key_layouts server/layout_check
                    server/lookup_proofs server/outage_watch server/pod server/review_list server/server
                    server/store_notes server/unreviewed_note
               HOT leadership/leader_ leadership/partitions server/server_metrics)
outrider_embed(outrider_proxy pages/elements.js outrider::proxy::kElementsScript)
outrider_embed(outrider_proxy pages/keys_page.js outrider::proxy::kKeysScript)
outrider_embed(outrider_proxy pages/keys_resolve.js outrider::proxy::kKeysResolveScript)
outrider_embed(outrider_proxy pages/linked_page.js outrider::proxy::kLinkedScript)
outrider_embed(outrider_proxy pages/overview_page.js outrider::proxy::kOverviewScript)
outrider_embed(outrider_proxy admin/openapi_components.json outrider::proxy::kOpenApiComponents)
