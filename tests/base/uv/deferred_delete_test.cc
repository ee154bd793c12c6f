#include <gtest/gtest.h>

#include "base/callback_scope.h"
#include "base/uv/loop.h"

namespace outrider::uv::deferred_delete_test {
namespace {

// Counts how often it was freed, and then defers its child.
struct Pooled final : DeferredDeletable {
    explicit Pooled(Loop& on) : loop(on) {}
    void destroy() override {
        ++freed;
        if (child != nullptr) loop.defer_delete(*child);
    }
    Loop& loop;
    Pooled* child = nullptr;
    int freed = 0;
};

TEST(DeferredDelete, FreesOnceWhenTheOutermostEventEnds) {
    Loop loop;
    Pooled parent(loop);
    Pooled child(loop);
    parent.child = &child;
    {
        const Loop::Event outer(loop);
        {
            const Loop::Event inner(loop);
            loop.defer_delete(parent);
            loop.defer_delete(parent);
        }
        EXPECT_EQ(parent.freed, 0);
    }
    EXPECT_EQ(parent.freed, 1);
    EXPECT_EQ(child.freed, 1);
}

TEST(DeferredDelete, OutsideAnEventFreesBeforeTheLoopSleeps) {
    Loop loop;
    Pooled object(loop);
    loop.defer_delete(object);
    EXPECT_EQ(object.freed, 0);
    uv_run(loop.raw(), UV_RUN_NOWAIT);
    EXPECT_EQ(object.freed, 1);
}

TEST(CallbackScope, CallbacksDoNothingAfterCancel) {
    int sum = 0;
    CallbackScope scope;
    const auto add = scope.wrap([&sum](int value) { sum += value; });
    add(1);
    scope.cancel();
    add(2);
    EXPECT_EQ(sum, 1);
}

}  // namespace
}  // namespace outrider::uv::deferred_delete_test
