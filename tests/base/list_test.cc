#include "base/list.h"

#include <memory>
#include <vector>

#include <gtest/gtest.h>

namespace outrider::list_test {
namespace {

struct Item final : Linked {
    explicit Item(int n) : number(n) {}
    int number;
};

std::vector<int> numbers(List<Item>& list) {
    std::vector<int> out;
    for (const Item& item : list)
        out.push_back(item.number);
    return out;
}

TEST(List, KeepsInsertionOrder) {
    List<Item> list;
    EXPECT_TRUE(list.empty());
    EXPECT_EQ(list.front(), nullptr);
    EXPECT_EQ(list.back(), nullptr);
    Item one(1);
    Item two(2);
    Item three(3);
    list.push_back(two);
    list.push_back(three);
    list.push_front(one);
    EXPECT_EQ(numbers(list), (std::vector{1, 2, 3}));
    EXPECT_EQ(list.front(), &one);
    EXPECT_EQ(list.back(), &three);
    list.push_front(one);
    list.push_back(three);
    EXPECT_EQ(numbers(list), (std::vector{1, 2, 3}));
}

TEST(List, ADestroyedObjectUnlinksItself) {
    List<Item> list;
    Item one(1);
    Item three(3);
    list.push_back(one);
    {
        Item two(2);
        list.push_back(two);
        list.push_back(three);
    }
    EXPECT_EQ(numbers(list), (std::vector{1, 3}));
    one.leave_list();
    one.leave_list();
    EXPECT_FALSE(one.in_list());
    EXPECT_EQ(numbers(list), std::vector{3});
}

TEST(List, AnObjectThatIsAddedAgainMoves) {
    List<Item> list;
    List<Item> other;
    Item one(1);
    Item two(2);
    list.push_back(one);
    list.push_front(one);  // already at the front
    list.push_back(two);
    list.push_back(one);
    EXPECT_EQ(numbers(list), (std::vector{2, 1}));
    other.push_back(two);
    EXPECT_EQ(numbers(list), std::vector{1});
    EXPECT_EQ(numbers(other), std::vector{2});
}

TEST(List, ElementsMayOutliveTheList) {
    auto list = std::make_unique<List<Item>>();
    Item one(1);
    Item two(2);
    list->push_back(one);
    list->push_back(two);
    list.reset();
    two.leave_list();
    EXPECT_FALSE(one.in_list());
}

}  // namespace
}  // namespace outrider::list_test
